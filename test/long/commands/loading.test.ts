/**
 * Limits the code that the frequent commands load, which is most of their run time. V8's coverage data shows what a
 * process has loaded and run. If a test fails, see "Loading code" in docs/architecture.md.
 */
import { readdir, readFile } from 'node:fs/promises'
import type { Profiler } from 'node:inspector'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { createJoinToken, startCommand, startServer, startVoter, temporaryDirectory } from '../../support/server.ts'

/** The packages that every command may initialize. Those that consist of ES modules count only toward the size. */
const BASE_PACKAGES = ['commander', 'long', 'protobufjs']
const ETCD_CLIENT_PACKAGES = [
  '@grpc/grpc-js', '@grpc/proto-loader', '@js-sdsl/ordered-map', 'bignumber.js', 'cockatiel', 'etcd3',
  'lodash.camelcase'
]
const X509_PACKAGES = ['reflect-metadata', 'tslib', 'tsyringe']
const JOINER_PACKAGES = [...BASE_PACKAGES, ...ETCD_CLIENT_PACKAGES, ...X509_PACKAGES, 'semver', 'yaml']

interface Budget {
  readonly kilobytes: number
  readonly packages: readonly string[]
}

/** Runs a command to its end, and checks the size of the code that it parsed and the packages that it initialized. */
async function checkLoading (t: Test, args: readonly string[], budget: Budget): Promise<void> {
  const directory = await temporaryDirectory(t)
  const command = startCommand(t, args, { NODE_V8_COVERAGE: directory })
  t.equal(await command.exited, 0, 'the command succeeds', { output: command.output() })
  const [file = ''] = await readdir(directory)
  const { result } = JSON.parse(await readFile(join(directory, file), 'utf8')) as { result: Profiler.ScriptCoverage[] }
  const scripts = result.filter(({ url }) => /(lockkeeper|main|chunks\/[^/]+)\.js$/.test(url))

  const kilobytes = scripts.reduce((sum, { functions }) => sum + functions[0]!.ranges[0]!.endOffset, 0) / 1_000
  t.ok(kilobytes <= budget.kilobytes, `parses ${Math.round(kilobytes)} kB, of at most ${budget.kilobytes} kB`)
  // esbuild wraps each module in a function that is named after its path.
  const called = scripts.flatMap(({ functions }) => functions).filter(({ ranges }) => ranges[0]!.count > 0)
  const packages = new Set(called.flatMap(({ functionName }) =>
    /.*node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(functionName)?.[1] ?? []))
  t.ok(packages.has('commander'), 'the coverage data shows packages')
  t.same([...packages].filter(name => !budget.packages.includes(name) && !name.startsWith('@protobufjs/')), [])
}

t.test('commands load only what they need', { skip: process.env['TEST_FROM_SOURCE'] !== undefined }, async t => {
  const server = await startServer(t)
  const token = await createJoinToken(server)
  const dataDir = await temporaryDirectory(t)
  const joinArgs = [token, '--name=second', `--data-dir=${dataDir}`]

  await t.test('--version', async t => checkLoading(t, ['--version'], { kilobytes: 150, packages: BASE_PACKAGES }))

  await t.test('health', async t =>
    checkLoading(t, ['health', `--data-dir=${server.dataDir}`], { kilobytes: 450, packages: BASE_PACKAGES }))

  for (const command of [['status'], ['member', 'list']]) {
    await t.test(command.join(' '), async t => checkLoading(t, [...command, `--data-dir=${server.dataDir}`],
      { kilobytes: 1_700, packages: [...BASE_PACKAGES, ...ETCD_CLIENT_PACKAGES, 'semver'] }))
  }

  await t.test('the preflight checks of a new member', async t =>
    checkLoading(t, ['join', '--check', ...joinArgs], { kilobytes: 2_400, packages: JOINER_PACKAGES }))

  await t.test('the start of an existing member', async t => {
    const joiner = await startVoter(t, ...joinArgs)
    await joiner.stop()
    const args = ['join', ...joinArgs, `--etcd-env-file=${join(dataDir, 'start.env')}`]
    await checkLoading(t, args, { kilobytes: 2_500, packages: JOINER_PACKAGES })
  })
})
