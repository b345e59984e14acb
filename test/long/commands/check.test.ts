import t from 'tap'
import { encodeJoinToken } from '../../../src/api/tokens/join-token.ts'
import { startStubServer } from '../../support/joiner.ts'
import { startCommand, temporaryDirectory } from '../../support/server.ts'

t.test('join --check does not pass on a response that it cannot read', async t => {
  for (const body of ['<html>maintenance</html>', { verdict: 'admit', reachableMembers: 'mistyped' }]) {
    const { token } = await startStubServer(t, [[200, body], [200, body]])
    const dataDirFlag = `--data-dir=${await temporaryDirectory(t)}`
    const command = startCommand(t, ['join', '--check', '--json', '--name=m2', dataDirFlag, encodeJoinToken(token)])
    t.equal(await command.exited, 1)
    t.match(command.output(), 'UnexpectedResponse')
  }
})
