import t from 'tap'
import { decideHostPlatform } from '../../../src/cli/restore-target.ts'
import type { HostFacts } from '../../../src/cli/restore-target.ts'

const CONTAINER: HostFacts = {
  isSystemdDeclined: false, hasRunNode: false, isDefaultDir: true, hasMemberService: false, canInstallServices: false
}
const ROOT = { canInstallServices: true }

t.test('a restore installs the services only where nothing speaks for `run`', async t => {
  const cases: Record<string, [Partial<HostFacts>, ReturnType<typeof decideHostPlatform>]> = {
    'a container, or another user': [{}, 'process'],
    'root on a new machine': [ROOT, 'systemd'],
    'root with an empty --data-dir': [{ ...ROOT, isDefaultDir: false }, 'systemd'],
    'root with --no-systemd': [{ ...ROOT, isSystemdDeclined: true }, 'process'],
    'root with a node of `run`': [{ ...ROOT, hasRunNode: true }, 'process'],
    'root with a node of `run`, and the services': [{ ...ROOT, hasRunNode: true, hasMemberService: true }, 'ambiguous'],
    'the same, with --no-systemd':
      [{ ...ROOT, hasRunNode: true, hasMemberService: true, isSystemdDeclined: true }, 'process'],
    'a node of the services, without sudo': [{ hasMemberService: true }, 'systemd'],
    'the same, with another directory': [{ hasMemberService: true, isDefaultDir: false }, 'process']
  }
  for (const [name, [facts, platform]] of Object.entries(cases)) {
    t.equal(decideHostPlatform({ ...CONTAINER, ...facts }), platform, name)
  }
})
