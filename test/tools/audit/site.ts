/** What the audit needs of a test's hosts. The table of pairs and the soak test each provide it. */

export interface CommandResult {
  readonly code: number
  /** stdout and stderr. */
  readonly output: string
}

export interface AuditedHost {
  readonly name: string
  readonly address: string
  readonly memberDir: string
  /** Runs a command in bash. `etcdctl` and `curl` are on the PATH. */
  run: (command: string) => Promise<CommandResult>
}

/** What the operator may rely on, after everything that has happened. */
export interface Expectations {
  /** The cluster that the operator meant to keep. */
  readonly clusterId: string
  /** Whether another cluster may serve too. Otherwise every cluster that was replaced must stay stopped. */
  readonly mayHaveRival: boolean
  /** The keys that it has acknowledged, or that a restore has promised to keep. */
  readonly keys: readonly string[]
  /** Directories from `cert issue`, which every host has. */
  readonly currentClients: readonly string[]
  readonly retiredClients: readonly string[]
  /** Bearer tokens. */
  readonly revokedTokens: readonly string[]
}

export interface AuditedSite<Host extends AuditedHost> {
  /** Starts every host that is off. */
  startHosts: () => Promise<void>
  /** Lists the hosts on which a member should start. */
  listHosts: () => readonly Host[]
  /** Runs a `lockkeeper` command for a host's member. */
  lockkeeper: (host: Host, args: string) => Promise<CommandResult>
  readExpectations: () => Expectations
  /** Carries out the printed advice, until `doctor` passes. */
  repair: () => Promise<void>
  /** Rejoins a former member, if there is one, and joins a new host. */
  addHosts: () => Promise<void>
}
