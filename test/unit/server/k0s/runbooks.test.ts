import { readFileSync } from 'node:fs'
import t from 'tap'
import { createFinding } from '../../../../src/api/status/findings.ts'
import { addK0sHint, adviseOnK0sUrl } from '../../../../src/server/k0s/runbooks.ts'

const GUIDE = readFileSync(new URL('../../../../docs/k0s-runbooks.md', import.meta.url), 'utf8')

t.test('the findings that k0s handles differently lead to a section of its guide', async t => {
  for (const code of ['EtcdUnavailable', 'ForeignMember', 'PeerUrlUnreachable', 'SingleVoter', 'SplitBrain'] as const) {
    const { remediation } = addK0sHint(createFinding(code, 'Message.', 'Remedy.'))
    const [, heading] = /^Remedy\. .*"([^"]+)" in docs\/k0s-runbooks\.md/.exec(remediation) ?? []
    t.ok(GUIDE.includes(`# ${heading}\n`), code)
  }
})

t.test('other findings keep their remedy', async t => {
  const finding = createFinding('ClockSkew', 'Message.', 'Remedy.')
  t.strictSame(addK0sHint(finding), finding)
})

t.test('an unreachable server is to be restarted only if k0s has another URL by now', async t => {
  const serverUrl = 'https://10.0.0.1:9443'
  t.match(adviseOnK0sUrl(serverUrl, 'https://10.0.0.2:9443'), '`systemctl restart lockkeeper`')
  for (const k0sUrl of [serverUrl, undefined]) t.match(adviseOnK0sUrl(serverUrl, k0sUrl), 'spec.api.externalAddress')
})
