/** Finds and runs the programs that serve as baselines. */
import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { delimiter, dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { fetchNode } from '../../../../scripts/executable.ts'
import { etcdCacheDir, listPathDirectories } from '../../../../src/member/etcd/binary.ts'
import { PINNED_RELEASE } from '../../../../src/member/etcd/download.ts'
import { findTestEtcd } from '../../../support/etcd.ts'
import type { Teardown } from '../../../support/etcd.ts'
import { temporaryDirectory } from '../../../support/server.ts'
import type { Program } from '../benchmark.ts'
import type { Baseline } from './compare.ts'

export interface Tools {
  readonly etcdctl: string
  readonly etcdutl: string
  /** Runs the Node version that runs Lockkeeper. */
  readonly runNode: (...args: readonly string[]) => Promise<string>
  /** Starts that Node with nothing to do. */
  readonly emptyNode: Baseline
}

/** Only a hung program reaches this timeout. */
const TIMEOUT_MS = 300_000
const MAX_OUTPUT_BYTES = 100e6

/**
 * Finds etcd's tools, and downloads the Node that the executable embeds.
 * @throws Error if etcdctl or etcdutl is missing
 */
export async function findTools (scope: Teardown, { executable }: Program): Promise<Tools> {
  const etcdctl = await findEtcdTool('etcdctl')
  const etcdutl = await findEtcdTool('etcdutl')
  const node = executable === undefined
    ? process.execPath
    : join(fetchNode(process.arch as 'x64' | 'arm64', await temporaryDirectory(scope)), 'bin', 'node')
  const version = (await execute([node, '--version'])).trim()
  // Lockkeeper is started through env too.
  const runNode = async (...args: readonly string[]): Promise<string> => execute(['/usr/bin/env', node, ...args])
  const emptyNode = { name: `node -e 0 (${version})`, run: async () => runNode('-e', '0') }
  return { etcdctl, etcdutl, runNode, emptyNode }
}

/** Looks where `lockkeeper restore` looks for etcdutl. */
async function findEtcdTool (name: string): Promise<string> {
  const etcdDir = dirname(await findTestEtcd())
  const directories = [etcdDir, ...listPathDirectories(process.env), join(etcdCacheDir(), PINNED_RELEASE.version)]
  const path = directories.map(directory => join(directory, name)).find(existsSync)
  if (path !== undefined) return path
  throw new Error(`cannot run the commands benchmark: ${name} is missing from ${directories.join(delimiter)}. ` +
    'Unpack an etcd release, and add its directory to PATH')
}

/**
 * Runs a command line to completion, and returns its stdout.
 * @throws Error with its stderr, unless it exits with 0
 */
export async function execute ([file = '', ...args]: readonly string[]): Promise<string> {
  const { stdout } = await promisify(execFile)(file, args, { timeout: TIMEOUT_MS, maxBuffer: MAX_OUTPUT_BYTES })
  return stdout
}
