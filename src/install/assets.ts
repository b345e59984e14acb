/** systemd's units. Evaluated at build time (scripts/bundle.ts), so a bundle has the files inside. */
import { readFileSync } from 'node:fs'

const read = (name: string): string => readFileSync(new URL(`../../deploy/systemd/${name}`, import.meta.url), 'utf8')

export const SERVER_UNIT = read('lockkeeper.service')
export const MEMBER_UNIT = read('etcd.service')
