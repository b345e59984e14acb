/** Enables etcd's authentication, as a pod does with the chart's root password. */
import { join } from 'node:path'
import t from 'tap'
import { disableAuth, enableAuth } from '../../src/member/bootstrap/auth.ts'
import { createCa, issueCertificate, MEMBER_PROFILE } from '../../src/pki/certificates.ts'
import { writePair, writePublic } from '../../src/pki/files.ts'
import { startMember } from '../support/etcd.ts'
import { temporaryDirectory } from '../support/server.ts'

t.test('authentication is never enabled without reporting that it was disabled', async t => {
  const directory = await temporaryDirectory(t)
  const tls = { ca: join(directory, 'ca.crt'), cert: join(directory, 'etcd.crt'), key: join(directory, 'etcd.key') }
  const ca = await createCa('etcd-ca')
  await writePublic(tls.ca, ca.cert)
  await writePair(tls, await issueCertificate(ca, { ...MEMBER_PROFILE, names: ['127.0.0.1', 'localhost'] }))
  const member = await startMember(t, { name: 'm1', tls, extraArgs: ['--bcrypt-cost=4'] })
  await member.ready()
  async function apply (password: string): Promise<object> {
    let wasDisabled = false
    const { ok } = await enableAuth(member.clientUrl, ca, password, () => { wasDisabled = true })
    return { ok, wasDisabled }
  }

  t.same(await apply('first'), { ok: true, wasDisabled: true })
  t.same(await apply('first'), { ok: true, wasDisabled: false }, 'a rerun')
  t.same(await apply('second'), { ok: true, wasDisabled: false }, 'a new password')
  await disableAuth(member.clientUrl, ca)
  t.same(await apply('third'), { ok: true, wasDisabled: true }, 'a new password, just after it was disabled')
})
