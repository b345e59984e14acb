/** A rotation that an earlier release has started continues. See "Stored formats" in CONTRIBUTING.md. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { parseRotationProgress } from '../../../../src/admission/state/codec.ts'
import { isAuthenticProgress, isVouchedSecret, verifyEnd } from '../../../../src/member/rotation/secrets.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { readMemberFile } from '../../../../src/member/state/member-file.ts'
import { isRetiredCa, readRotation } from '../../../../src/member/state/rotation-file.ts'

const ROOT = join(import.meta.dirname, '..', '..', '..', 'fixtures', '95519d01')
const readJson = (name: string): unknown => JSON.parse(readFileSync(join(ROOT, name), 'utf8'))

t.test('a stored rotation opens whole, and its secrets keep their meaning', async t => {
  const memberDir = new MemberDir(join(ROOT, 'member'))
  const rotation = (await readRotation(memberDir))!
  t.strictSame(rotation, readJson('member/pki/rotation.json'))
  t.ok(isVouchedSecret(rotation.bearer, rotation.memberId, rotation.secret))
  t.ok(isRetiredCa(await readMemberFile(memberDir), rotation.cluster.old.cert))

  const keys = readJson('etcd-keys.json') as Record<'rotation/1' | 'rotated', string>
  t.ok(isAuthenticProgress(rotation, parseRotationProgress(keys['rotation/1'])!))
  t.equal(verifyEnd('c1', keys.rotated, rotation.etcd.next.cert), 'abcdef')
})
