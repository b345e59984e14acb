import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import type { Command } from 'commander'
import { readManual } from '../../../src/cli/manual/pages.ts'
import { appendDocsCommands } from '../../../src/cli/manual/references.ts'
import { loadProgram } from '../../../src/cli/program.ts'
import { flattenCommands } from '../../../src/cli/run.ts'
import { REPO_ROOT } from '../../support/executable.ts'
import { listReachable, readDeclarations } from '../support/messages.ts'

/** Matches a command in backticks, in a <code> element, on a line of its own, in a pipe or after `kubectl exec`. */
const QUOTED_COMMAND = /(?:`|<code>|\n *|\| |\$\(|-- |\.\/|npx )lockkeeper ([a-z][^`<|&);#\n]*)/g

/** The options of other programs that messages name outside a quoted command. */
const FOREIGN_OPTIONS = Object.values({
  'etcd': '--enable-v2 --force-new-cluster --initial-cluster --initial-cluster-state --listen-peer-urls ' +
    '--max-learners --peer-auto-tls --peer-cert-allowed-cn --peer-trusted-ca-file --quota-backend-bytes ' +
    '--listen-client-urls --strict-reconfig-check --trusted-ca-file --cipher-suites --snapshot-count',
  'k0s': '--disable-components --enable-worker --expiry --single',
  'kube-apiserver': '--etcd-cafile --etcd-certfile --etcd-keyfile --etcd-servers',
  'kubectl': '--for --now --output --selector --stdin',
  'age': '--decrypt --identity --recipients-file',
  'curl': '--header',
  'systemd-sysusers': '--inline'
}).flatMap(options => options.split(' '))

/** The functions that create the commands with which a host is set up. */
const SETUP_COMMANDS = {
  'install member': 'src/cli/commands/install.ts#installMemberCommand',
  'install server': 'src/cli/commands/install.ts#installServerCommand',
  'init': 'src/cli/commands/init.ts#initCommand',
  'join': 'src/cli/commands/join.ts#joinCommand'
}

/** Declarations that may name an option of another command. Read a message before you add it here. */
const EXEMPT = [
  // The message says to which command or program the option belongs.
  '#FORMATTERS', '#HALF_APPLIED_HINT', '#WAITS_BY_FAILURE', '#createRemedies',
  '#locateCas', '#parseExtraFlags', '#readYaml', '#requireGuardable', '#simplifyMessage', '#throwIfRefused',
  'bootstrap/messages.ts#explain', 'server/readiness.ts#summarize', 'install-refusals.ts#SUMMARIES',
  'refusals.ts#explainRefusal',
  // Only a command that has the option gets there.
  '#checkPeerCertificate', '#inspectEmptyMemberDir', '#readK0sConfig', 'config/options.ts', 'fencing/stop.ts',
  'kubernetes-store.ts#create', 'unfence.ts',
  // A command reads only the codes in these catalogs.
  '#ERROR_CODES', '#FINDINGS', '#REASONS'
]

/** The longest text that a message may have in the source. Its variable parts count as one word each. */
const MAX_WORDS = 50
/** The declarations with help texts, the API's reference, HTML, protobuf and numbered steps. */
const NO_MESSAGES = /^routes|^src\/api|page\/shell|storage\/messages|(?:Command|HELP|GUIDE|Steps)$/

const program = await loadProgram()
const declarations = readDeclarations()
const allOptions = flattenCommands(program).flatMap(listOptions)

function listOptions ({ options }: Command): string[] {
  return options.flatMap(({ long }) => long ?? [])
}

/** Lists the options that a declaration's messages name outside quoted commands. */
function listNamedOptions (key: string): string[] {
  const prose = declarations.get(key)?.messages.map(message => {
    return message.replace(/`[^`]*`/g, quoted => quoted.startsWith('`--') ? quoted : '')
  })
  return prose?.join(' ').match(/--[a-z][a-z\d-]+/g) ?? []
}

/** Returns the first subcommand or option that does not exist. Interpolated values and etcd's flags are skipped. */
function findUnknownWord (program: Command, line: string): string | undefined {
  let command = program
  for (const word of line.replace(/ -- .*/, '').match(/\$\{.*?\}|[^\s\\$]+/g) ?? []) {
    if (word.startsWith('${') && command.commands.length > 0) return undefined
    if (word === '--help') continue
    if (word.startsWith('--')) {
      if (!command.options.some(({ long }) => long === word.split('=')[0])) return word
    } else if (command.commands.length > 0) {
      const subcommand = command.commands.find(candidate => candidate.name() === word)
      if (subcommand === undefined && command.registeredArguments.length === 0) return word
      command = subcommand ?? command
    }
  }
  return undefined
}

t.test('every quoted command has an existing subcommand and options', async t => {
  const files = ['deploy', 'docs']
    .flatMap(directory => readdirSync(join(REPO_ROOT, directory), { recursive: true, withFileTypes: true }))
    .filter(entry => entry.isFile())
    .map(({ parentPath, name }) => readFileSync(join(parentPath, name), 'utf8'))
  const lines = [...files, ...[...declarations.values()].flatMap(({ messages }) => messages)]
    .flatMap(text => [...text.matchAll(QUOTED_COMMAND)].map(([, line = '']) => line))
  t.ok(lines.length > 100)
  t.same(lines.filter(line => findUnknownWord(program, line) !== undefined), [])
  t.same(['member evict', 'leave --force'].map(line => findUnknownWord(program, line)), ['evict', '--force'])
})

t.test('every option that a message names exists', async t => {
  const named = new Set([...declarations.keys()].flatMap(listNamedOptions))
  t.ok(named.size > 50)
  t.same([...named].filter(option => !allOptions.includes(option) && !FOREIGN_OPTIONS.includes(option)), [])
})

t.test('a command that sets up a host advises only its own options', async t => {
  for (const [name, root] of Object.entries(SETUP_COMMANDS)) {
    const keys = listReachable(declarations, root).filter(key => !EXEMPT.some(part => key.includes(part)))
    const isMissing = (option: string): boolean =>
      allOptions.includes(option) && findUnknownWord(program, `${name} ${option}`) !== undefined
    t.same(keys.flatMap(key => listNamedOptions(key).filter(isMissing).map(option => `${key} ${option}`)), [], name)
  }
})

t.test('no message is a paragraph', async t => {
  const messages = [...declarations].flatMap(([key, each]) => NO_MESSAGES.test(key) ? [] : each.messages)
  t.ok(messages.length > 1_000)
  t.same(messages.filter(message => message.split(/\s+/).length > MAX_WORDS), [])
})

t.test('`docs` prints every reference in a message, as it is and by the command that follows the message', async t => {
  // The reference's tables have relative links, which start with dots.
  const pattern = /(?:"[^"]+" in )?(?<![\w./])[\w/]*docs\/[\w-]+\.md/g
  const references = [...declarations.values()].flatMap(({ messages }) => messages.join('\n').match(pattern) ?? [])
  const follow = (text: string): string => readManual(appendDocsCommands(text).split('lockkeeper docs ')[1] ?? '')
  t.ok(references.length > 80)
  t.same([...new Set(references)].filter(reference => follow(reference) !== readManual(reference)), [])
})
