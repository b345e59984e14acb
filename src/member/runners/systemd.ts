/** etcd's flags as environment variables, for a service manager that starts etcd itself. */
import writeFileAtomic from 'write-file-atomic'
import { parseFlags } from '../../etcd/process/flags.ts'

/** `--client-cert-auth --name=m2` → the lines `ETCD_CLIENT_CERT_AUTH=true` and `ETCD_NAME=m2` */
export function envFileFor (args: readonly string[]): string {
  const flags = [...parseFlags(args)]
  // A shell sources the file, and names cannot be quoted.
  const [invalid] = flags.find(([name]) => !/^[\w-]+$/.test(name)) ?? []
  if (invalid !== undefined) {
    throw new Error(`cannot write etcd's settings: ${JSON.stringify(invalid)} is not a valid flag name. Remove it`)
  }
  const variables = [
    ...flags.map(([name, value]) => [`ETCD_${name.replaceAll('-', '_').toUpperCase()}`, value] as const),
    // Go programs such as etcd would use HTTP_PROXY and HTTPS_PROXY for their peers too.
    ['NO_PROXY', '*'] as const
  ]
  return variables.map(([name, value]) => `${name}=${quote(value)}\n`).join('')
}

/**
 * Quotes only where needed: Docker takes quotes for a part of the value. systemd and shells read these four alike after
 * a backslash, and then run nothing.
 */
function quote (value: string): string {
  return /^[\w.,:=/@%+[\]*-]*$/.test(value) ? value : `"${value.replace(/["$\\`]/g, '\\$&')}"`
}

export async function writeEnvFile (path: string, args: readonly string[]): Promise<void> {
  await writeFileAtomic(path, `# Written by \`lockkeeper join\` at each start.\n${envFileFor(args)}`, { mode: 0o644 })
}
