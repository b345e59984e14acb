import { execFileSync } from 'node:child_process'
import t from 'tap'
import { reportMembers } from '../../../src/api/status/report.ts'
import { formatMemberTable } from '../../../src/cli/output/members.ts'
import { quoteShellArg, sanitize, sanitizeLines, formatOutput } from '../../../src/lib/sanitize.ts'
import { view, voter } from '../../support/views.ts'

/** Two clear-screen sequences, a bidi override, three line breaks, invisible characters and an unpaired surrogate. */
const HOSTILE = 'a\u001b[2J\u009b2J\u202eb\n\r\u2028\u200b\ud800\u{e0041}c'
const NON_PRINTABLE = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/u

t.test('escapes non-printable characters and preserves the rest', async t => {
  t.equal(sanitize(HOSTILE), 'a\\u001b[2J\\u009b2J\\u202eb\\u000a\\u000d\\u2028\\u200b\\ud800\\udb40\\udc41c')
  t.equal(sanitize('caf\u00e9 \u{1f600} \\ "'), 'caf\u00e9 \u{1f600} \\ "')
  t.equal(sanitizeLines('a\n\tb\u001b'), 'a\n\tb\\u001b')
})

t.test('sanitizes a hostile member name in text output, and preserves it in JSON', async t => {
  const report = reportMembers(view([voter(HOSTILE), voter('m2')]))
  const text = formatOutput(report, false, ({ members }) => formatMemberTable(members))
  t.equal(text.split('\n').length, 3)
  t.notMatch(text.replaceAll('\n', ''), NON_PRINTABLE)

  const json = formatOutput(report, true, () => '')
  t.notMatch(json.replaceAll('\n', ''), NON_PRINTABLE)
  t.same(JSON.parse(json), report)
})

t.test('a shell reads a quoted argument literally', async t => {
  for (const text of ['/var/lib/etcd', '', 'a b', '$(echo ran)', '\'; echo ran; \'']) {
    t.equal(execFileSync('sh', ['-c', `printf %s ${quoteShellArg(text)}`], { encoding: 'utf8' }), text)
  }
})
