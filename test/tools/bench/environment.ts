/** Chooses the programs that the benchmarks run, and describes them. */
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { availableParallelism, cpus } from 'node:os'
import { dirname, join } from 'node:path'
import { formatVersion } from '../../../src/etcd/version.ts'
import { findEtcd } from '../../../src/member/etcd/binary.ts'
import { ETCD_BINARY_VARIABLE } from '../../../src/member/state/env-file.ts'
import { VERSIONS_DIR } from '../../support/etcd-releases.ts'
import { buildExecutable, EXECUTABLE } from '../../support/executable.ts'
import type { Program } from './benchmark.ts'

/** The version for which the targets are set. */
const PREFERRED_ETCD = '3.6'
/** With these, every process parses a bundle of CAs that it does not use. The systemd units do not set them. */
const CA_BUNDLE_VARIABLES = ['NODE_EXTRA_CA_CERTS', 'GRPC_DEFAULT_SSL_ROOTS_FILE_PATH']

export interface Environment {
  readonly programs: readonly Program[]
  readonly description: Readonly<Record<string, string | number>>
}

/** Builds the executable if it is wanted, and sets the variables that all processes inherit. */
export async function prepareEnvironment ({ withExecutable }: { withExecutable: boolean }): Promise<Environment> {
  const programs: Program[] = [{ name: `Node ${process.versions.node.replace(/\..*/, '')}` }]
  if (withExecutable) {
    buildExecutable()
    programs.push({ name: 'executable', executable: EXECUTABLE })
  }
  for (const name of [...CA_BUNDLE_VARIABLES, 'TEST_EXECUTABLE']) Reflect.deleteProperty(process.env, name)

  const preferredPaths = [findBuiltEtcd()].filter(path => path !== undefined)
  const found = await findEtcd({ preferredVersion: PREFERRED_ETCD, preferredPaths })
  if (!found.ok) throw new Error(found.message)
  process.env[ETCD_BINARY_VARIABLE] = found.etcd.path
  const description = {
    etcd: formatVersion(found.etcd.version),
    node: process.versions.node,
    ...withExecutable && { executableNode: readEmbeddedNodeVersion() },
    cpu: cpus()[0]?.model ?? 'unknown',
    cores: availableParallelism()
  }
  return { programs, description }
}

/** Returns the newest preferred etcd that `npm run test:long versions` has built, if any. */
function findBuiltEtcd (): string | undefined {
  const versions = existsSync(VERSIONS_DIR) ? readdirSync(VERSIONS_DIR) : []
  const [newest] = versions.filter(version => version.startsWith(`${PREFERRED_ETCD}.`))
    .sort((a, b) => b.localeCompare(a, 'en', { numeric: true }))
  return newest === undefined ? undefined : join(VERSIONS_DIR, newest, 'etcd')
}

function readEmbeddedNodeVersion (): string {
  const sbom = readFileSync(join(dirname(EXECUTABLE), 'sbom.cdx.json'), 'utf8')
  const { components } = JSON.parse(sbom) as { components: Array<Record<'name' | 'version', string>> }
  return components.find(({ name }) => name === 'node')!.version
}
