import { readFileSync } from 'node:fs'
import t from 'tap'
import { explainRefusal, removalFinding } from '../../../src/guard/refusals.ts'
import type { StartRefusal } from '../../../src/guard/rules.ts'
import { REBOOTSTRAPPED_REMEDIATION } from '../../../src/k0s/protection.ts'
import { describeRejoin } from '../../../src/k0s/remedies.ts'

const PAGE = readFileSync(new URL('../../../docs/k0s-runbooks.md', import.meta.url), 'utf8')
const SECTIONS = PAGE.split(/^#{2,} /m)
const K0S_DIR = '/var/lib/k0s'

/** Matches the commands and phrases that can leave a controller with a cluster of its own. */
const CREATES_CLUSTER = /k0s restore (?:-|FILE)|uninstall server|FORCE_NEW_CLUSTER|be restored|restore (?:this|a) /

/** The type makes the compiler ask for every reason. */
const OFFERS_REJOIN: Readonly<Record<StartRefusal['reason'], boolean>> = {
  DataMissing: true,
  RecordMissing: true,
  TokenIgnored: true,
  TokenNeeded: true,
  TokenUnchanged: true,
  TokenUnusable: true,
  DataUnknown: false,
  RecordUnwritable: false,
  StorageChanged: false,
  WalAlone: false,
  WalElsewhere: false,
  WalMissing: false
}
const REASONS = Object.keys(OFFERS_REJOIN) as Array<StartRefusal['reason']>

function listLines (reason: StartRefusal['reason']): readonly string[] {
  const details = { path: '/srv', message: 'Failed', source: '/token', token: { kind: 'none' } } as const
  return explainRefusal({ kind: 'refuse', reason, ...details }, K0S_DIR)
}

function listShellLines (section: string): string[] {
  const blocks = [...section.matchAll(/```sh\n.*\n([^]*?)\n *```/g)]
  return blocks.flatMap(([, block = '']) => block.split('\n').map(line => line.trim()))
}

t.test('a remedy that creates a cluster is for one controller, and first stops the others', async t => {
  // This uninstalls too, but only once k0s has a token.
  const rejoin = describeRejoin({ k0sDir: K0S_DIR, isRecordMissing: true })
  const lines = [...REASONS.flatMap(listLines), REBOOTSTRAPPED_REMEDIATION].map(line => line.replace(rejoin, ''))
  const remedies = lines.filter(line => CREATES_CLUSTER.test(line))
  t.ok(remedies.length > 5)
  for (const remedy of remedies) {
    const [preamble] = remedy.split(CREATES_CLUSTER)
    t.match(preamble, /one controller only.*`systemctl disable --now k0scontroller` on every other controller/)
    t.match(remedy, /rejoin the others|Keep the others stopped/)
  }
})

t.test('a procedure that creates a cluster is for one controller, and first stops the others', async t => {
  const procedures = SECTIONS.filter(section => listShellLines(section).some(line => CREATES_CLUSTER.test(line)))
  t.ok(procedures.length >= 3)
  for (const procedure of procedures) {
    const [preamble] = procedure.split(CREATES_CLUSTER)
    t.match(preamble, /one controller only.*\[rejoin\].*systemctl disable --now k0scontroller/s)
  }
})

t.test('a table row that leads to such a procedure is for one controller', async t => {
  const rows = PAGE.match(/^\|.*\[(?:Restore a backup|Create a new, empty cluster|Recover from a survivor)\].*/gm) ?? []
  t.ok(rows.length > 0)
  t.same(rows.filter(row => !row.includes('one controller only')), [])
})

t.test('the printed steps for a rejoin are those of the runbook', async t => {
  const section = SECTIONS.find(text => text.startsWith('Rejoin a controller\n')) ?? ''
  // Those steps return a controller to its own cluster. The warning about another cluster's token names the runbook.
  const withinCluster = section.replace(/```sh\n.*from an unrelated cluster\n[^]*?```/, '')
  const steps = listShellLines(withinCluster).filter(line => !/^(?:timeout|sync)\b/.test(line))
  const printed = [...describeRejoin({ k0sDir: K0S_DIR }).matchAll(/`([^`]+)`/g)].map(([, command]) => command)
  t.strictSame(printed, steps)
})

t.test('every remedy for a rejoin has those steps, with the paths of its host', async t => {
  for (const reason of REASONS) {
    const rejoin = describeRejoin({ k0sDir: K0S_DIR, isRecordMissing: reason === 'RecordMissing' })
    t.equal(listLines(reason).some(line => line.includes(rejoin)), OFFERS_REJOIN[reason], reason)
  }
  t.match(REBOOTSTRAPPED_REMEDIATION, describeRejoin({ k0sDir: K0S_DIR }))
  const paths = { k0sDir: '/srv/k0s', etcdDir: '/my etcd', walDir: '/wal' }
  t.match(removalFinding('a1', paths).remediation, describeRejoin(paths))
  t.match(describeRejoin(paths), /in '\/my etcd\/member' \/srv\/k0s\/pki;.*out of \/wal /)
})

t.test('the runbooks need no executable in the working directory', async t => {
  t.notMatch(PAGE, './lockkeeper')
})
