/** GET /v1beta1/ca/proof: shows a host that has left that this node has the CA keys. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import * as Type from 'typebox'
import { Problem } from '../../api/plugins/problems.ts'
import { PEER_LIMIT } from '../../api/plugins/rate-limit.ts'
import { hexId, memberId } from '../../lib/etcd.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { isActive, readMemberFile } from '../../member/state/member-file.ts'
import { readCaKeys, readReplacedKeys } from '../../pki/trust/member-store.ts'
import { createKeyProof, KEY_PROOF, KEY_PROOF_PATH } from './key-proof.ts'

const SCHEMA = {
  hide: true,
  querystring: Type.Object({ nonce: Type.String({ pattern: '^[0-9a-f]{32}$' }) }),
  response: { 200: KEY_PROOF }
}

/** Returns the plugin with the route. It takes no token, because a removed member has none. */
export function createKeyProofRoute (memberDir: MemberDir): FastifyPluginAsyncTypebox {
  return async app => {
    app.get(KEY_PROOF_PATH, { config: { roles: 'public', rateLimit: PEER_LIMIT }, schema: SCHEMA }, async request => {
      // An earlier view could still list this member, although it is leaving too.
      const view = await app.joinServices.admission.refreshThrottled()
      if (view?.stale !== false) throw new Problem('QuorumUnknown', 'etcd did not confirm its members')
      const member = await readMemberFile(memberDir)
      const voterIds = view.members.filter(({ isLearner }) => !isLearner).map(({ id }) => hexId(id))
      if (!isActive(member) || !voterIds.includes(member.memberId)) {
        throw new Problem('NotFound', 'this node has no voter')
      }
      const memberIds = view.members.map(({ id }) => hexId(id))
      const statement = { clusterId: hexId(memberId(view.clusterId)), holderId: member.memberId, memberIds }
      // A host that has left may not have started the rotation that this node is in.
      const keys = new Set([...await readCaKeys(memberDir), ...await readReplacedKeys(memberDir, member)])
      const { hmacs } = createKeyProof(statement, request.query.nonce, [...keys])
      return { ...statement, hmacs: [...hmacs] }
    })
  }
}
