/** Prepares and applies the cloud-init template, as docs/autoscaling.md says. */
import { execFile } from 'node:child_process'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { parse } from 'yaml'
import { decodeJoinToken } from '../../src/api/tokens/join-token.ts'
import type { Teardown } from './etcd.ts'
import { EXECUTABLE, REPO_ROOT } from './executable.ts'
import type { Machine } from './machines.ts'
import { temporaryDirectory } from './server.ts'

const run = promisify(execFile)

/** It resolves only on the machines that {@link publishAddresses} was given. */
export const GROUP_NAME = 'etcd.example.test'

export interface UserData {
  /** The filled-in template. */
  readonly text: string
  /** Has the files that the guide's commands have created. */
  readonly directory: string
  readonly tokenId: string
}

interface CloudConfig {
  readonly write_files: ReadonlyArray<{ path: string, permissions: string, content: string, encoding?: string }>
  readonly runcmd: readonly string[]
}

/** Runs the guide's commands for the workstation, and fills in the template's variables. */
export async function createUserData (t: Teardown, options: string, bootstrapFor = '1h'): Promise<UserData> {
  const directory = await temporaryDirectory(t)
  const guide = await readFile(join(REPO_ROOT, 'docs', 'autoscaling.md'), 'utf8')
  const commands = (/# On your workstation\n([^`]+)/.exec(guide)?.[1] ?? '')
    .replace('lockkeeper', EXECUTABLE).replace('etcd.example.com', GROUP_NAME).replace(' 1h ', ` ${bootstrapFor} `)
  await run('sh', ['-ec', commands], { cwd: directory })
  const token = (await readFile(join(directory, 'token'), 'utf8')).trim()
  const values = new Map(Object.entries({
    executable_url: 'file:///srv/lockkeeper',
    executable_sha256: (await run('sha256sum', [EXECUTABLE])).stdout.slice(0, 64),
    pki_archive: await readFile(join(directory, 'pki.b64'), 'utf8'),
    token,
    options
  }))
  const template = await readFile(join(REPO_ROOT, 'deploy', 'cloud-init', 'member.yaml'), 'utf8')
  const text = template.replace(/\$\{(\w+)\}/g, (_match, variable: string) => {
    const value = values.get(variable)
    if (value === undefined) throw new Error(`the template has the unknown variable ${variable}`)
    return value
  })
  const decoded = decodeJoinToken(token)
  if (!decoded.ok) throw new Error(decoded.message)
  return { text, directory, tokenId: decoded.token.bearer.split('.')[0]! }
}

/** Makes {@link GROUP_NAME} resolve to all hosts of a group, on one machine. */
export async function publishAddresses (machine: Machine, group: readonly Machine[]): Promise<void> {
  for (const { address } of group) await machine.mustRun(`echo ${address} ${GROUP_NAME} >> /etc/hosts`)
  await machine.flush('/etc/hosts')
}

/** Does what cloud-init does at a host's first boot. The machine must have the executable at /srv/lockkeeper. */
export async function applyUserData (machine: Machine, { text }: UserData): Promise<void> {
  const config = parse(text) as CloudConfig
  for (const { path, permissions, content, encoding } of config.write_files) {
    const base64 = encoding === 'b64' ? content : Buffer.from(content).toString('base64')
    await machine.mustRun(`echo ${base64} | base64 --decode | install -D --mode=${permissions} /dev/stdin ${path}`)
  }
  await machine.mustRun(config.runcmd.join('\n'))
}
