import { hostname } from 'node:os'
import { join } from 'node:path'
import t from 'tap'
import { listMemberNames } from '../../../../src/member/join/token.ts'
import { lockMemberDir, MemberDir } from '../../../../src/member/state/directory.ts'
import { temporaryDirectory } from '../../../support/server.ts'
import { createMember } from '../fixtures.ts'

t.test('a join without a name passes over the members that the operator named', async t => {
  const membersDir = await temporaryDirectory(t)
  const host = hostname()
  const recorded = { '': false, '-01': undefined, '-2': false, '-3': true, '-10': undefined }
  for (const [suffix, isNameGenerated] of Object.entries(recorded)) {
    await createMember(new MemberDir(join(membersDir, host + suffix)), { isNameGenerated })
  }
  const { generated, chosen } = await listMemberNames(membersDir)
  t.same(generated.sort(), [host, `${host}-10`, `${host}-3`])
  t.same(chosen.sort(), [`${host}-01`, `${host}-2`])

  const locks = [await lockMemberDir({ membersDir }, [], chosen), await lockMemberDir({ membersDir }, [], chosen)]
  for (const { release } of locks) release()
  t.same(locks.map(({ node }) => node), [host, `${host}-3`])
})
