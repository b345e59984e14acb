/** The programs on the hosts of the table of pairs. */
import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { cp, mkdir, rename, symlink } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { withTempDir } from '../../../scripts/fetch-etcd.ts'
import { buildEtcdTools, VERSIONS_DIR } from '../../support/etcd-releases.ts'
import { findTestEtcd } from '../../support/etcd.ts'
import type { Teardown } from '../../support/etcd.ts'
import { buildExecutable, EXECUTABLE, REPO_ROOT } from '../../support/executable.ts'
import { temporaryDirectory } from '../../support/server.ts'

/** The commit that a node runs before its upgrade. */
const PREVIOUS_RELEASE = 'bc1c10b0'

export type Release = 'current' | 'previous'

export interface Programs {
  /** Returns a PATH with `lockkeeper`, etcd and its tools. */
  readonly findPath: (release: Release) => string
  /** The command of a program that runs a member with `lockkeeper/client`. */
  readonly controller: string
}

/** Installs the programs in a temporary directory, so that a build during the run changes nothing. */
export async function installPrograms (t: Teardown): Promise<Programs> {
  execFileSync('npm', ['run', 'build'], { cwd: REPO_ROOT, stdio: 'pipe' })
  // The executable needs half the CPU time of `dist/` on Node 20.
  buildExecutable()
  const directory = await temporaryDirectory(t)
  await cp(EXECUTABLE, join(directory, 'current', 'lockkeeper'))
  const library = join(directory, 'package')
  for (const name of ['dist', 'package.json']) await cp(join(REPO_ROOT, name), join(library, name), { recursive: true })
  await cp(join(import.meta.dirname, 'controller.mjs'), join(library, 'controller.mjs'))
  await symlink(join(REPO_ROOT, 'node_modules'), join(library, 'node_modules'))

  const tools = await buildEtcdTools()
  const links = {
    'previous/lockkeeper': await buildPreviousRelease(),
    'tools/etcd': await findTestEtcd(),
    'tools/etcdctl': tools,
    'tools/etcdutl': tools,
    'tools/node': process.execPath
  }
  for (const [path, target] of Object.entries(links)) {
    await mkdir(dirname(join(directory, path)), { recursive: true })
    await symlink(target, join(directory, path))
  }
  return {
    findPath: release => [join(directory, release), join(directory, 'tools'), '/usr/sbin', '/usr/bin'].join(':'),
    controller: `node ${join(library, 'controller.mjs')}`
  }
}

/** Builds the previous release from the repository's history, caches it, and returns the path of its command. */
async function buildPreviousRelease (): Promise<string> {
  const cached = join(VERSIONS_DIR, `lockkeeper-${PREVIOUS_RELEASE}`)
  if (!existsSync(cached)) {
    await withTempDir(async cwd => {
      const script = `git -C "$0" archive ${PREVIOUS_RELEASE} | tar --extract && npm ci`
      execFileSync('bash', ['-o', 'pipefail', '-c', script, REPO_ROOT], { cwd, stdio: 'pipe' })
      const partial = `${cached}.partial`
      for (const name of ['dist', 'package.json']) await cp(join(cwd, name), join(partial, name), { recursive: true })
      await rename(partial, cached)
    })
  }
  return join(cached, 'dist', 'lockkeeper.js')
}
