/** Enforces the dependency rules in docs/architecture.md. Type-only and dynamic imports count too. */
import { readdirSync, readFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import t from 'tap'

const ROOT = join(import.meta.dirname, '..', '..')

/** The folders of src/, in the order in which they may import each other. A folder imports only those before it. */
const FOLDERS = ['lib', 'pki', 'admission', 'config', 'etcd', 'api', 'server', 'member', 'cluster', 'platforms', 'cli']

function within (folder: string, parts: readonly string[]): string[] {
  return parts.map(part => `src/${folder}/${part}`)
}

/** The join API, with the order inside its folders. A file belongs to the longest path that it starts with. */
const CORE_LAYERS = [
  'src/lib/', ...within('pki', ['', 'trust/']), 'src/admission/', 'src/config/', 'src/etcd/',
  ...within('api', [
    'tokens/', 'schemas/', 'client/', 'status/', 'status/client-certificates/', 'page/', 'plugins/', 'limits/', 'join/'
  ]),
  'routes/', ...within('server', ['join-api.ts', 'app.ts', '', 'embedded/', 'k0s/', 'core.ts']), 'src/fastify.ts'
]
/** The core comes first, so it can be read without the rest. */
const LAYERS = [
  ...CORE_LAYERS,
  ...within('member', [
    'errors.ts', 'events.ts', 'remedies.ts', 'api/', 'storage/', 'state/', 'platform.ts', 'etcd/',
    'fencing/', 'identity/', 'certificates/', 'rotation/', 'sync/', 'leave/', 'join/'
  ]),
  ...within('cluster', [
    'plan/', 'rotation/rules.ts', 'rotation/clients.ts', 'backup/', 'erasure/', 'bootstrap/', 'rotation/', 'node/',
    'restore/', 'defrag/'
  ]),
  ...within('platforms', ['environment.ts', 'systemd/', 'process/', 'kubernetes/', 'library/', 'k0s/']),
  'src/client.ts', ...within('cli', ['doctor/', ''])
]

const files = ['src', 'routes']
  .flatMap(dir => readdirSync(join(ROOT, dir), { recursive: true, encoding: 'utf8' }).map(name => join(dir, name)))
  .filter(file => file.endsWith('.ts'))

const imports = files.flatMap(from => {
  const matches = readFileSync(join(ROOT, from), 'utf8').matchAll(/(from |import[ (])'(\.[^']*)'/g)
  return [...matches].map(([, keyword, specifier]) => {
    return { from, to: join(dirname(from), specifier!), isDynamic: keyword === 'import(' }
  })
})

function layerIndex (file: string): number {
  const [longest = ''] = LAYERS.filter(layer => file.startsWith(layer)).sort((a, b) => b.length - a.length)
  return LAYERS.indexOf(longest)
}

function listFolders (directory: string): string[] {
  const entries = readdirSync(join(ROOT, directory), { recursive: true, withFileTypes: true })
  return entries.filter(entry => entry.isDirectory())
    .map(({ parentPath, name }) => relative(join(ROOT, directory), join(parentPath, name)))
}

t.test('src/ has the documented folders, and the layers keep their order', async t => {
  t.same(listFolders('src').filter(folder => !folder.includes('/')).sort(), FOLDERS.toSorted())
  t.same([...new Set(LAYERS.flatMap(layer => /^src\/(\w+)\//.exec(layer)?.[1] ?? []))], FOLDERS)
})

t.test('the join API imports nothing of a member, a cluster or a platform', async t => {
  const isOptional = (file: string): boolean => /^src\/(member|cluster|platforms)\//.test(file)
  const ofJoinApi = imports.filter(({ from }) => layerIndex(from) < CORE_LAYERS.length)
  t.ok(ofJoinApi.some(({ from }) => from === 'routes/join.ts'))
  t.same(ofJoinApi.filter(({ to }) => isOptional(to)), [])
})

t.test('every source file belongs to a layer', async t => {
  t.same(files.filter(file => layerIndex(file) === -1), [])
})

t.test('no file imports from a higher layer', async t => {
  t.ok(imports.length > files.length, 'the scan finds imports')
  t.same(imports.filter(({ from, to }) => layerIndex(to) > layerIndex(from)), [])
})

t.test('the core, and the command that runs it, import nothing optional', async t => {
  const loaded = new Set(['src/server/core.ts', 'src/cli/main.ts', 'src/cli/commands/serve.ts'])
  // The CLI loads the other commands, and the backend for a local member, only on demand.
  const unconditional = imports.filter(({ from, isDynamic }) => !(isDynamic && from.startsWith('src/cli/')))
  for (const file of loaded) {
    for (const { to } of unconditional.filter(({ from }) => from === file)) loaded.add(to)
  }
  t.ok(loaded.has('routes/join.ts'))
  t.same([...loaded].filter(file => layerIndex(file) >= CORE_LAYERS.length && !file.startsWith('src/cli/')), [])
})

t.test('the client loads neither Fastify nor the etcd client, until it has a membership', async t => {
  const loaded = new Set(['src/client.ts'])
  const packages = new Set<string>()
  for (const file of loaded) {
    for (const [, specifier = ''] of readCode(file).matchAll(/^import (?!type )[^']*'([^']*)'/gm)) {
      if (specifier.startsWith('.')) loaded.add(join(dirname(file), specifier))
      else packages.add(specifier)
    }
  }
  t.ok(loaded.has('src/member/join/run.ts'), 'it shares the joiner\'s code')
  t.same([...packages].filter(name => /fastify|grpc|etcd3/.test(name)), [])
})

t.test('the admission rules depend only on each other and on lib', async t => {
  const rules = 'src/admission/rules/'
  const external = imports.filter(({ from, to }) => from.startsWith(rules) && !to.startsWith(rules))
  t.same(external.filter(({ to }) => !to.startsWith('src/lib/')), [])
})

t.test('there are no import cycles', async t => {
  const visited = new Set<string>()
  const cycles: string[][] = []
  function visit (file: string, path: readonly string[]): void {
    if (path.includes(file)) cycles.push(path.slice(path.indexOf(file)))
    if (visited.has(file)) return
    visited.add(file)
    for (const { to } of imports.filter(({ from }) => from === file)) visit(to, [...path, file])
  }
  for (const file of files) visit(file, [])
  t.same(cycles, [])
})

/** Returns a file's code without its comments. */
function readCode (file: string): string {
  return readFileSync(join(ROOT, file), 'utf8').replace(/\/\*\*.*?\*\/|(?:^| )\/\/ [^\n]*/gms, '')
}

function listFilesMatching (pattern: RegExp, allowedPrefixes: readonly string[]): string[] {
  const checked = files.filter(file => !allowedPrefixes.some(prefix => file.startsWith(prefix)))
  return checked.filter(file => pattern.test(readCode(file))).sort()
}

t.test('only the CLI asks where it runs, and only once', async t => {
  const pods = 'src/platforms/kubernetes/'
  const podImports = imports.filter(({ from, to }) => to.startsWith(pods) && !from.startsWith(pods))
  t.same(podImports.map(({ from }) => from), ['src/cli/environment.ts'])
  t.same(listFilesMatching(/\bisServiceDir\(/, []), ['src/cli/platform.ts'])
})

t.test('only the trust store knows where the CA files are, and signs with their keys', async t => {
  const store = 'src/pki/trust/'
  const usesLayout = /\b(locateMemberCas|clusterCaFiles|etcdCaFiles|serviceAccountFiles)\b/
  t.same(listFilesMatching(usesLayout, [store]), [])

  const notOurs = [
    // The files of k0s, the keys of a Secret, and a client's directory.
    'src/server/k0s/', 'src/platforms/k0s/', 'src/platforms/kubernetes/', 'src/member/certificates/client-bundle.ts',
    // The names that other tools use, for `--cert-dir` too.
    'src/pki/discovery.ts'
  ]
  t.same(listFilesMatching(/['/](ca\.(crt|key|pem)|sa\.(key|pub)|rotation\.json)['`]/, [store, ...notOurs]), [])
  const readsPath = /\b(read(\w*File\w*|Pair)|existsSync)\([^)]*\b(trustedCaFile|caKeyFile|etcdCaFile)\b/
  t.same(listFilesMatching(readsPath, [store]), [])
  t.same(listFilesMatching(/import \{[^}]*\b(sign|verify)\b[^}]*\} from 'node:crypto'/, [store]), [])
})

t.test('only a rotation reads its record. All others ask what the member trusts', async t => {
  const rotation = [
    'src/pki/trust/', 'src/member/state/rotation-file.ts', 'src/member/rotation/', 'src/cluster/rotation/',
    'src/cli/rotation.ts'
  ]
  t.same(listFilesMatching(/\breadRotation(Record)?\(|= await updateRotation\(/, rotation), [])
})

t.test('one module writes the state file, and one runs the phases of a start', async t => {
  const owner = 'src/member/state/member-file.ts'
  t.same(listFilesMatching(/\b(write\w*|createFile|remove)\([^)]*\bstateFile\b/, []), [owner])
  const phases = ['inspectMemberDir', 'awaitPreflight', 'requestMembership', 'configureMember', 'prepareRotatedStart']
  for (const phase of phases) {
    t.same(listFilesMatching(new RegExp(`\\b${phase}\\(`), []), ['src/member/join/pipeline.ts'], phase)
  }
})

t.test('only a platform names its own commands', async t => {
  // Help texts describe all platforms, and k0s always runs beside systemd.
  const anywhere = ['src/cli/commands/', 'src/cli/program.ts']
  const systemd = [...anywhere, 'src/platforms/systemd/', 'src/server/k0s/', 'src/platforms/k0s/']
  t.same(listFilesMatching(/systemctl |journalctl |install member/, systemd), [])
  t.same(listFilesMatching(/(?<!k0s )kubectl |helm /, [...anywhere, 'src/platforms/kubernetes/']), [])
  t.same(listFilesMatching(/lockkeeper (join|run) --(data-dir|move-aside|token-file)/, anywhere), [])
})
