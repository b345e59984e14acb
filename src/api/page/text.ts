/** Renders text that others chose, in any script, so that it is legible and cannot reorder what is around it. */
import { html } from 'ghtml'
import type { ClusterView } from '../../admission/rules/types.ts'
import type { HistoryEvent } from '../../admission/state/history.ts'
import { sanitize } from '../../lib/sanitize.ts'

/** The blocks whose letters run from right to left, such as Hebrew and Arabic. */
const RIGHT_TO_LEFT = /[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\u{10800}-\u{10fff}\u{1e800}-\u{1efff}]/u
/**
 * A joiner or a non-joiner is part of the spelling after a letter of a script such as Persian, and within an emoji.
 * After a Latin letter or a digit, it would only make two names look alike.
 */
const JOINER = /(?<=[\p{L}\p{M}\p{Extended_Pictographic}\p{Emoji_Modifier}])(?<!\p{Script=Latin})([\u200c\u200d])/u
/** Unicode's "first strong isolate" and its end. They mark a value, so that it can be found again in a sentence. */
const ISOLATED = /\u2068([^\u2068\u2069]*)\u2069/u
const ISOLATE_MARKS = /[\u2068\u2069]/gu

/**
 * Marks the names and the notes in a view that run from right to left, for {@link renderText}. Within an English
 * sentence, a browser would otherwise swap two adjacent values, or the parts of one that has a Latin word in it.
 */
export function isolateValues (view: ClusterView): ClusterView {
  const { members, records, lock, queue, blockedJoiners, pause, maintenance } = view
  const isolateNode = <Entry extends { readonly node: string }>(entry: Entry): Entry =>
    ({ ...entry, node: isolate(entry.node) })
  const isolateNote = <Entry extends { readonly user: string, readonly reason: string }>(entry: Entry): Entry =>
    ({ ...entry, user: isolate(entry.user), reason: isolate(entry.reason) })
  return {
    ...view,
    members: members.map(member => ({ ...member, name: isolate(member.name) })),
    records: new Map([...records].map(([id, record]) => [id, isolateNode(record)])),
    lock: lock && { ...lock, value: isolateNode(lock.value) },
    queue: queue.map(isolateNode),
    pendingOwner: view.pendingOwner && isolateNode(view.pendingOwner),
    blockedJoiners: blockedJoiners.map(isolateNode),
    pause: pause && isolateNote(pause),
    maintenance: maintenance && isolateNote(maintenance)
  }
}

/** Marks the values in an event, as {@link isolateValues} does. */
export function isolateEvent ({ actor, subject, reason, ...event }: HistoryEvent): HistoryEvent {
  return { ...event, actor: isolate(actor), subject: isolate(subject), reason: reason && isolate(reason) }
}

function isolate (value: string): string {
  const unmarked = value.replace(ISOLATE_MARKS, mark => sanitize(mark))
  return RIGHT_TO_LEFT.test(value) ? `\u2068${unmarked}\u2069` : unmarked
}

/**
 * Converts text to HTML. Control characters become visible escapes, and each marked value gets its own direction.
 * @param code matches the spans that become code elements, and captures their content
 */
export function renderText (text: string, code?: RegExp): string {
  const renderSpan = (span: string): string => code === undefined
    ? renderCharacters(span)
    : renderAlternating(span.split(code), renderCharacters, part => html`<code>!${renderCharacters(part)}</code>`)
  return renderAlternating(text.split(ISOLATED), renderSpan, value => html`<bdi>!${renderSpan(value)}</bdi>`)
}

function renderCharacters (text: string): string {
  return renderAlternating(text.split(JOINER), part => html`${sanitize(part)}`, joiner => joiner)
}

/** Renders the result of a split at a pattern that has one capturing group. */
function renderAlternating (
  parts: readonly string[], renderPlain: (text: string) => string, renderCaptured: (text: string) => string
): string {
  return parts.map((part, index) => index % 2 === 0 ? renderPlain(part) : renderCaptured(part)).join('')
}
