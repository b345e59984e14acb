/** The config files of the installed services. Operators may edit them, so their comments are preserved. */
import { existsSync } from 'node:fs'
import { Document } from 'yaml'
import { ETCD_FLAGS_KEY, readConfigFile } from '../../config/file.ts'
import type { ConfigValues } from '../../config/file.ts'
import type { EtcdFlags } from '../../etcd/flags.ts'
import { UsageError } from '../../lib/errors.ts'
import { findPathOwner } from '../../lib/path-owner.ts'
import { CONFIG_DIR, configPath } from './units.ts'
import type { ServiceRole } from './units.ts'

export type ServiceConfig = Document

/** Returns a config file without options. */
export function emptyConfig (role: ServiceRole): ServiceConfig {
  const config = new Document({})
  config.commentBefore = ` Options by flag name. After editing this file, run \`lockkeeper install ${role}\`.`
  return config
}

/**
 * Reads a service's config file. A missing file has no options.
 * @throws UsageError if the file is malformed, or another user can modify it
 */
export async function readServiceConfig (role: ServiceRole): Promise<ServiceConfig> {
  const path = configPath(role)
  // The file names a program that the installer runs, and files that an attached server reads, both as root.
  if (findPathOwner(path).kind !== 'root') {
    throw new UsageError(`cannot use ${path}: another user controls it`,
      { hint: `Check the files in ${CONFIG_DIR}, and make that directory and this file writable only by root` })
  }
  return existsSync(path) ? readConfigFile(path) : emptyConfig(role)
}

/** Returns a copy of a config with the given options and etcd flags. An undefined value removes its option. */
export function mergeConfig (
  current: ServiceConfig, options: ConfigValues, etcdFlags: EtcdFlags = new Map()
): ServiceConfig {
  const config = current.clone()
  for (const [name, value] of Object.entries(options)) {
    if (value !== undefined) config.set(name, value)
    else if (config.has(name)) config.delete(name)
  }
  // Removing the last flag by hand leaves a key without a value.
  if (etcdFlags.size > 0 && !config.get(ETCD_FLAGS_KEY)) config.set(ETCD_FLAGS_KEY, config.createNode({}))
  for (const [name, value] of etcdFlags) config.setIn([ETCD_FLAGS_KEY, name], value)
  return config
}

/** Returns the text of a config file, with one option per line. */
export function formatConfig (config: ServiceConfig): string {
  // Omit an empty mapping, because an option that is appended to it would be a syntax error.
  return config.toString({ collectionStyle: 'block', lineWidth: 0 }).replace(/^\{\}\n/m, '')
}

/** Returns a path that the installer has recorded for a service. */
export async function readInstalledPath (
  role: ServiceRole, option: 'data-dir' | 'etcd-binary'
): Promise<string | undefined> {
  const value = (await readServiceConfig(role)).get(option)
  return typeof value === 'string' ? value : undefined
}
