import { join } from 'node:path'
import type { ServeFlags } from '../../config/options.ts'
import type { K0sAttachment } from '../server-file.ts'
import type { K0sConfig } from './config.ts'
import { findRecordDir } from './record.ts'

export type AttachmentFlags = Pick<ServeFlags, 'dataDir' | 'kubeconfig' | 'listen'>

/** Returns how a server with these options is attached to a k0s controller. */
export function describeAttachment ({ dataDir, apiPort }: K0sConfig, flags: AttachmentFlags): K0sAttachment {
  const { listen, kubeconfig = join(dataDir, 'pki', 'admin.conf') } = flags
  return { dataDir, apiPort, listen, kubeconfig, recordDir: findRecordDir(flags.dataDir) }
}
