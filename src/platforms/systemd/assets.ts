/** The files in deploy/systemd/. scripts/bundle.ts evaluates this module at build time to embed them. */
import { readFileSync } from 'node:fs'

const read = (name: string): string => readFileSync(new URL(`../../../deploy/systemd/${name}`, import.meta.url), 'utf8')

export const SERVER_UNIT = read('lockkeeper.service')
export const MEMBER_UNIT = read('etcd.service')
export const SYNC_UNIT = read('lockkeeper-sync.service')
export const TURN_UNIT = read('lockkeeper-turn.service')
export const SYNC_SCRIPT = read('sync-loop.sh')
export const K0S_GUARD_DROP_IN = read('k0s-guard.conf')
export const K0S_SERVER_DROP_IN = read('k0s-server.conf')
export const ATTACHED_DROP_IN = read('attached.conf')
