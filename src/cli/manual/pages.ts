/** Finds the pages of the manual, and their sections. */
import { dirname, join } from 'node:path/posix'
import { UsageError } from '../../lib/errors.ts'
import { formatColumns } from '../output/columns.ts'
import { PAGES } from './assets.ts'
import { toAnchor, toPageName } from './references.ts'

/** A comment in a code block looks like a heading, so the blocks are matched too. */
const CODE_BLOCK_OR_HEADING = /^```[^]*?^```$|^(#+) (.*)$/gm
/** Matches the target of a link to a page of Markdown, which is relative to the page that has it. */
const RELATIVE_LINK = /(?<=\]\()([\w./-]+\.md)?(#[\w-]+)?(?=\))/g

interface Heading {
  readonly title: string
  readonly level: number
  readonly offset: number
}

/** Returns a table with the name and the title of each page. */
export function listPages (): string {
  const rows = Object.entries(PAGES).map(([path, text]) => [toPageName(path), listHeadings(text)[0]?.title ?? ''])
  return formatColumns([['PAGE', 'TITLE'], ...rows])
}

/**
 * Returns the Markdown of a page, or of a section with its subsections.
 * @param reference `PAGE`, `PAGE#ANCHOR` or `"TITLE" in PAGE`, where PAGE is a short name or a path
 * @throws UsageError if the manual has no such page or section
 */
export function readManual (reference: string): string {
  const { page, section } = parseReference(reference)
  const [path, text] = Object.entries(PAGES).find(([candidate]) => toPageName(candidate) === toPageName(page)) ?? []
  if (path === undefined || text === undefined) {
    throw new UsageError(`the manual has no page "${page}"`, { hint: 'To list the pages, run `lockkeeper docs`' })
  }
  return resolveLinks(path, section === '' ? text : selectSection(path, text, section))
}

/** A shell removes the quotes around a title, and a reference may be copied with the end of its sentence. */
function parseReference (reference: string): { readonly page: string, readonly section: string } {
  const text = reference.trim().replace(/^see:? /i, '').replace(/\)?[.,]?$/, '')
  const [, title, location = text] = /^(.+) in (\S+)$/.exec(text) ?? []
  const [page = '', anchor = ''] = location.split('#')
  return { page, section: title ?? anchor }
}

function selectSection (path: string, text: string, section: string): string {
  const headings = listHeadings(text)
  // A message may omit the parenthesis at the end of a heading.
  const start = headings.find(({ title }) => toAnchor(title) === toAnchor(section)) ??
    headings.find(({ title }) => toAnchor(title.replace(/ \(.*\)$/, '')) === toAnchor(section))
  if (start === undefined) {
    throw new UsageError(`the page "${toPageName(path)}" has no section "${section}"`, {
      evidence: headings.slice(1).map(({ title }) => `${toPageName(path)}#${toAnchor(title)}`),
      hint: 'Choose one of these sections'
    })
  }
  const next = headings.find(({ level, offset }) => offset > start.offset && level <= start.level)
  return `${text.slice(start.offset, next?.offset).trimEnd()}\n`
}

function listHeadings (text: string): Heading[] {
  return [...text.matchAll(CODE_BLOCK_OR_HEADING)].flatMap(({ 1: marks, 2: title = '', index: offset }) => {
    return marks === undefined ? [] : { title, level: marks.length, offset }
  })
}

/** Rewrites each link to a page as the argument that prints it. */
function resolveLinks (path: string, text: string): string {
  return text.replace(RELATIVE_LINK, (link, file: string | undefined, anchor: string | undefined) => {
    const target = file === undefined ? path : join(dirname(path), file)
    return target in PAGES ? toPageName(target) + (anchor ?? '') : link
  })
}
