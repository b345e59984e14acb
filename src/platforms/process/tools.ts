/** The programs for a restore that runs as the member's user, and installs nothing. */
import type { RestoreTools } from '../../cluster/restore/host.ts'
import { stageRestore } from '../../cluster/restore/stage.ts'
import { UsageError } from '../../lib/errors.ts'
import { selectBinary } from '../../member/etcd/binary.ts'
import { findEtcdutl } from '../../member/etcd/etcdutl.ts'

/**
 * Finds the etcd that `lockkeeper run` would choose for data of this minor version, and etcdutl.
 * @throws LockkeeperError with the code `EtcdNotFound`
 */
export async function findTools (etcdVersion: string | undefined): Promise<RestoreTools> {
  const { path, version } = await selectBinary(undefined, etcdVersion)
  const etcdutl = await findEtcdutl(path)
  if (etcdutl === undefined) {
    throw new UsageError(`cannot restore: there is no etcdutl 3.5.10 or newer next to ${path} or on PATH. It is ` +
      'part of each release at https://github.com/etcd-io/etcd/releases', { code: 'EtcdNotFound' })
  }
  const stage: RestoreTools['stage'] = async (spec, backup, context) =>
    stageRestore(spec, { ...context, backupFd: backup?.fd })
  return { steps: [], etcd: { path, sourcePath: path, version }, etcdutl, stage }
}
