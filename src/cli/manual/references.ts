/** How alerts, messages and links refer to the manual, and the short form of that for `lockkeeper docs`. */
import { commandName } from '../../lib/program.ts'

/** Matches a reference in a message, such as: "Quorum is lost" in docs/runbooks.md. The title is optional. */
const IN_MESSAGE = /(?:"([^"\n]+)" in )?((?:deploy\/helm\/)?docs\/[\w-]+\.md)/g

/** Returns the short name of a page, such as `runbooks` or `helm/guide`, given its path or that name. */
export function toPageName (path: string): string {
  return path.toLowerCase().replace(/^deploy\/|docs\/|\.md$/g, '')
}

/** Returns the anchor that GitHub gives a heading. */
export function toAnchor (heading: string): string {
  return heading.toLowerCase().replace(/[^\w -]/g, '').replaceAll(' ', '-')
}

/** Appends the command that prints each part of the manual to which a text refers, because hosts have no such files. */
export function appendDocsCommands (text: string): string {
  const targets = [...text.matchAll(IN_MESSAGE)].map(([, title, path = '']) => {
    return title === undefined ? toPageName(path) : `${toPageName(path)}#${toAnchor(title)}`
  })
  return [text, ...[...new Set(targets)].map(target => `manual: ${commandName()} docs ${target}`)].join('\n')
}
