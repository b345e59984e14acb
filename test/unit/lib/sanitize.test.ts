import t from 'tap'
import { formatMemberTable } from '../../../src/cli/commands/status.ts'
import { sanitize, sanitizeLines, formatOutput } from '../../../src/lib/sanitize.ts'
import { reportMembers } from '../../../src/diagnostics/status-report.ts'
import { view, voter } from '../../support/views.ts'

/** Clears the screen, in two ways; turns text around; ends a line, in three ways; is invisible; is half a character. */
const HOSTILE = 'a\u001b[2J\u009b2J\u202eb\n\r\u2028\u200b\ud800\u{e0041}c'
const UNSEEN = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/u

t.test('what a terminal would obey is shown by its code, and the rest as it is', async t => {
  t.equal(sanitize(HOSTILE), 'a\\u001b[2J\\u009b2J\\u202eb\\u000a\\u000d\\u2028\\u200b\\ud800\\udb40\\udc41c')
  t.equal(sanitize('caf\u00e9 \u{1f600} \\ "'), 'caf\u00e9 \u{1f600} \\ "')
  t.equal(sanitizeLines('a\n\tb\u001b'), 'a\n\tb\\u001b')
})

t.test('in words a member has one line, whatever its name; for programs the name is exact', async t => {
  const report = reportMembers(view([voter(HOSTILE), voter('m2')]))
  const words = formatOutput(report, false, ({ members }) => formatMemberTable(members))
  t.equal(words.split('\n').length, 3)
  t.notMatch(words.replaceAll('\n', ''), UNSEEN)

  const json = formatOutput(report, true, () => '')
  t.notMatch(json.replaceAll('\n', ''), UNSEEN)
  t.same(JSON.parse(json), report)
})
