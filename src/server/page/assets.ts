/** Evaluated at build time (scripts/bundle.ts), so a bundle has the files inside. */
import { readFileSync } from 'node:fs'

const read = (name: string): string => readFileSync(new URL(`../../../page/${name}`, import.meta.url), 'utf8')

export const STYLE = read('page.css')
export const SCRIPT = read('page.js')
