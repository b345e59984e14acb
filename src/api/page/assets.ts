/** The status page's assets. scripts/bundle.ts evaluates this module at build time to embed them. */
import { readFileSync } from 'node:fs'

const read = (name: string): string => readFileSync(new URL(`../../../page/${name}`, import.meta.url), 'utf8')

export const STYLE = read('page.css')
export const SCRIPT = read('page.js')
