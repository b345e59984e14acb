/** Reads the settings of the local k0s controller: where its join API must listen, and where its etcd stores data. */
import { stat } from 'node:fs/promises'
import { isIP } from 'node:net'
import { join, resolve } from 'node:path'
import { isTrue, parseFlags } from '../../etcd/flags.ts'
import { errorMessage, hasErrorCode, UsageError } from '../../lib/errors.ts'
import { formatUrl, isLoopback, isWildcard, normalizeHost } from '../../lib/net.ts'
import { readTextFile } from '../../lib/text-file.ts'
import { nonEmptyString, parseControllerFlags } from './command.ts'
import { readK0sUnit } from './unit.ts'

export const DEFAULT_DATA_DIR = '/var/lib/k0s'
export const DEFAULT_CONFIG_FILE = '/etc/k0s/k0s.yaml'
export const DEFAULT_API_PORT = 9443

/** The etcd member that k0s runs. */
interface K0sEtcd {
  readonly dataDir: string
  /** Set if the configuration moves the WAL out of the data directory. See {@link findWalDir}. */
  readonly walDir: string | undefined
  /** Whether etcd is given a configuration file, which makes it ignore all flags. */
  readonly hasConfigFile: boolean
  /** Whether etcd is given --force-new-cluster, which drops all other members at each start. */
  readonly forcesNewCluster: boolean
}

export interface K0sConfig {
  readonly dataDir: string
  /** Undefined if k0s uses kine or an external etcd. */
  readonly etcd: K0sEtcd | undefined
  /** `spec.api.k0sApiPort` */
  readonly apiPort: number
  /** `spec.api.address`. If it is not configured, it is known only while k0s is running. */
  readonly address: string | undefined
  /** The address that k0s would bind its join API to, or undefined for all interfaces. */
  readonly bindAddress: string | undefined
  /** `spec.api.externalAddress`, which may include a port. */
  readonly externalAddress: string | undefined
  /** `spec.api.sans`, to which k0sctl up to 0.32 adds the address of every controller. */
  readonly sans: readonly string[]
  /** Set if the API server takes its client CA from another file than pki/ca.crt. */
  readonly clientCaFile: string | undefined
  /** Known only while k0s is running. */
  readonly statusSocket: string | undefined
}

interface K0sListenAddress {
  /** Undefined for all interfaces. */
  readonly host?: string | undefined
  readonly port: number
}

/** Where k0s keeps its configuration. */
export interface K0sPaths {
  /** The effective configuration, which k0s writes at startup and removes at shutdown. */
  readonly runtimeConfig: string
  readonly defaultConfig: string
  readonly unitSearchPath?: string[]
}

const SYSTEM_PATHS: K0sPaths = { runtimeConfig: '/run/k0s/k0s.yaml', defaultConfig: DEFAULT_CONFIG_FILE }

/**
 * Returns the configuration of the running k0s controller or, if k0s is stopped, the one that it will start with.
 * @param dataDir the data directory that the operator specified, if any
 * @throws UsageError if a configuration file is unreadable, or if k0s is running with another data directory
 */
export async function readK0sConfig (dataDir?: string, paths = SYSTEM_PATHS): Promise<K0sConfig> {
  const running = await readRuntimeConfig(paths.runtimeConfig)
  if (running !== undefined && dataDir !== undefined && !await isSameDirectory(dataDir, running.dataDir)) {
    throw new UsageError(`cannot use --k0s ${dataDir}: the k0s data directory is ${running.dataDir}`,
      { hint: 'Specify --k0s without a directory' })
  }
  if (running !== undefined) return { ...running, dataDir: dataDir ?? running.dataDir }
  const command = (await readK0sUnit(paths.unitSearchPath))?.command ?? []
  return readStartupConfig(dataDir === undefined ? command : [...command, `--data-dir=${dataDir}`], paths)
}

/**
 * Returns the configuration that a `k0s controller` command starts with.
 * @throws UsageError if its configuration file is missing, unreadable or ambiguous
 */
export async function readStartupConfig (
  command: readonly string[], { defaultConfig }: Pick<K0sPaths, 'defaultConfig'> = SYSTEM_PATHS
): Promise<K0sConfig> {
  const flags = parseControllerFlags(command)
  const configFile = flags.configFile ?? defaultConfig
  const clusterConfig = await readYaml(configFile, { isOptional: configFile === defaultConfig })
  const dataDir = resolve(flags.dataDir ?? DEFAULT_DATA_DIR)
  // --single only changes the default. Any spec.storage replaces that default, even one without a type.
  const usesKineByDefault = flags.isSingleNode && lookup(clusterConfig, 'spec', 'storage') === undefined
  const etcd = usesKineByDefault ? undefined : parseStorageSpec(clusterConfig, dataDir)
  return { ...parseApiSpec(clusterConfig, dataDir), dataDir, etcd, statusSocket: undefined }
}

/**
 * Returns the directory of the WAL of k0s's etcd.
 * @param environment that of k0s, which passes the ETCD_* variables on to etcd
 */
export function findWalDir ({ dataDir, walDir }: K0sEtcd, environment: NodeJS.ProcessEnv): string {
  return walDir ?? (environment['ETCD_WAL_DIR'] || join(dataDir, 'member', 'wal'))
}

/** Returns the URL that `k0s token create` writes into controller tokens, if it is known. */
export function k0sJoinUrl ({ externalAddress, address, apiPort }: K0sConfig): string | undefined {
  const host = externalAddress ?? address
  if (host === undefined) return undefined
  const hasPort = isIP(host) === 0 && host.includes(':')
  return hasPort ? `https://${host}` : formatUrl('https', host, apiPort)
}

/** Returns a message if the tokens of `k0s token create` would not reach a server that listens on `listen`. */
export function validateK0sListen (config: K0sConfig, { host, port }: K0sListenAddress): string | undefined {
  // A load balancer can forward to any address and port.
  if (config.externalAddress !== undefined) return undefined
  if (port !== config.apiPort) {
    return `k0s tokens point to port ${config.apiPort} (spec.api.k0sApiPort), but the listen port is ${port}`
  }
  if (host === undefined || isWildcard(host) || host === config.bindAddress) return undefined
  const { address } = config
  const isReachable = address === undefined || isIP(host) === 0
    ? isLoopback(host) === isLoopback(address ?? '')
    : normalizeHost(host) === normalizeHost(address)
  if (isReachable) return undefined
  return `k0s tokens point to ${address ?? 'a routable address'} (spec.api.address), but the listen address is ${host}`
}

async function readRuntimeConfig (path: string): Promise<K0sConfig | undefined> {
  const spec = lookup(await readYaml(path), 'spec')
  const dataDir = lookupString(spec, 'k0sVars', 'DataDir')
  if (dataDir === undefined) return undefined
  const statusSocket = lookupString(spec, 'k0sVars', 'StatusSocketPath')
  const nodeConfig = lookup(spec, 'nodeConfig')
  return { ...parseApiSpec(nodeConfig, dataDir), dataDir, etcd: parseStorageSpec(nodeConfig, dataDir), statusSocket }
}

/** Follows `Etcd.Start` in k0s's pkg/component/controller/etcd.go. */
function parseStorageSpec (clusterConfig: unknown, k0sDir: string): K0sEtcd | undefined {
  const storage = lookup(clusterConfig, 'spec', 'storage')
  const type = lookupString(storage, 'type') ?? 'etcd'
  const isExternal = lookup(storage, 'etcd', 'externalCluster') instanceof Object
  if (type !== 'etcd' || isExternal) return undefined

  const etcd = lookup(storage, 'etcd')
  const findPath = (flag: string): string | undefined => findPathArg(etcd, flag, k0sDir)
  return {
    dataDir: findPath('data-dir') ?? join(k0sDir, 'etcd'),
    walDir: findPath('wal-dir'),
    hasConfigFile: findPath('config-file') !== undefined,
    forcesNewCluster: isTrue(String(findArg(etcd, 'force-new-cluster')))
  }
}

/** Returns the value that a component's `rawArgs` or `extraArgs` give for a flag. */
function findArg (componentSpec: unknown, flag: string): unknown {
  const rawArgs = [lookup(componentSpec, 'rawArgs') ?? []].flat().map(String)
  return parseFlags(rawArgs).get(flag) ?? findExtraArg(componentSpec, flag)
}

function findPathArg (componentSpec: unknown, flag: string, k0sDir: string): string | undefined {
  const path = nonEmptyString(findArg(componentSpec, flag))
  // k0s runs its components in its own data directory.
  return path === undefined ? undefined : resolve(k0sDir, path)
}

/** `extraArgs` is a map, so its keys are case-sensitive. */
function findExtraArg (componentSpec: unknown, flag: string): unknown {
  const extraArgs = lookup(componentSpec, 'extraArgs')
  return extraArgs instanceof Object ? Reflect.get(extraArgs, flag) : undefined
}

/** Follows `buildServer` in k0s's cmd/api/api.go. */
function parseApiSpec (clusterConfig: unknown, k0sDir: string): Omit<K0sConfig, 'dataDir' | 'etcd' | 'statusSocket'> {
  const api = lookup(clusterConfig, 'spec', 'api')
  const address = lookupString(api, 'address')
  const bindAddress = nonEmptyString(findExtraArg(api, 'bind-address')) ??
    (lookup(api, 'onlyBindToAddress') === true ? address : undefined)
  return {
    apiPort: Number(lookup(api, 'k0sApiPort')) || DEFAULT_API_PORT,
    address,
    bindAddress: bindAddress === undefined || isWildcard(bindAddress) ? undefined : bindAddress,
    externalAddress: lookupString(api, 'externalAddress'),
    sans: [lookup(api, 'sans')].flat().filter(name => typeof name === 'string'),
    clientCaFile: findPathArg(api, 'client-ca-file', k0sDir)
  }
}

/** Returns the first document of a YAML file, as k0s does, or undefined if an optional file does not exist. */
async function readYaml (path: string, { isOptional = true } = {}): Promise<unknown> {
  try {
    const text = await readTextFile(path)
    const [document] = (await import('../../lib/yaml.ts')).parseAllDocuments(text, { version: '1.1' })
    const [syntaxError] = document?.errors ?? []
    if (syntaxError !== undefined) throw syntaxError
    return document?.toJS()
  } catch (cause) {
    const prefix = `cannot read the k0s configuration ${path}`
    if (hasErrorCode(cause, 'ENOENT')) {
      if (isOptional) return undefined
      throw new UsageError(`${prefix}: no such file`, { cause, hint: 'Create it, or correct --config in the k0s unit' })
    }
    if (hasErrorCode(cause, 'EACCES')) {
      throw new UsageError(`${prefix}: permission denied`,
        { code: 'InsufficientPrivileges', cause, hint: 'Run this command as root' })
    }
    const [summary = ''] = errorMessage(cause).split(/:?\n/)
    throw new UsageError(`${prefix}: ${summary}`, { cause, hint: 'Check it with `k0s config validate`' })
  }
}

function lookup (root: unknown, ...fields: readonly string[]): unknown {
  return fields.reduce(lookupField, root)
}

/**
 * Returns a field, whose name matches in any letter case, as in Go's encoding/json.
 * @throws UsageError if several keys match
 */
function lookupField (parent: unknown, field: string): unknown {
  if (!(parent instanceof Object)) return undefined
  // Both conversions are needed for the two letters outside ASCII that Go matches with `k` and `s`.
  const fold = (name: string): string => name.toUpperCase().toLowerCase()
  const keys = Object.keys(parent).filter(key => fold(key) === fold(field))
  if (keys.length > 1) {
    throw new UsageError(`the k0s configuration sets one field as both ${keys.join(' and ')}`,
      { hint: 'Keep only one of them' })
  }
  return keys[0] === undefined ? undefined : Reflect.get(parent, keys[0])
}

function lookupString (root: unknown, ...fields: readonly string[]): string | undefined {
  return nonEmptyString(lookup(root, ...fields))
}

/** Compares inodes, so that symlinks and bind mounts match. */
async function isSameDirectory (first: string, second: string): Promise<boolean> {
  const identify = async (path: string): Promise<string> =>
    stat(path).then(({ dev, ino }) => `${dev}:${ino}`, () => path)
  return await identify(first) === await identify(second)
}
