import { readFileSync } from 'node:fs'
import t from 'tap'
import { formatRefusal } from '../../../../src/platforms/k0s/refusals.ts'
import type { StartRefusal } from '../../../../src/platforms/k0s/rules.ts'

const PAGE = readFileSync(new URL('../../../../docs/k0s-runbooks.md', import.meta.url), 'utf8')
const SECTIONS = PAGE.split(/^#{2,} /m)
const K0S_DIR = '/var/lib/k0s'

/** Matches the commands and phrases that can leave a controller with a cluster of its own. */
const CREATES_CLUSTER = /k0s restore (?:-|FILE)|uninstall server|local-data$|be restored|restore (?:this|a) /m

/** The type makes the compiler ask for every reason. */
const MAY_LACK_DISK: Readonly<Record<StartRefusal['reason'], boolean>> = {
  DataMissing: true,
  RecordMissing: true,
  TokenIgnored: true,
  TokenUnchanged: true,
  TokenUnusable: true,
  WalAlone: true,
  WalMissing: true,
  DataUnknown: false,
  RecordUnwritable: false,
  StorageChanged: false,
  TokenNeeded: false,
  WalElsewhere: false
}
const REASONS = Object.keys(MAY_LACK_DISK) as Array<StartRefusal['reason']>

function describe (reason: StartRefusal['reason']): string {
  const details = { path: '/srv', message: 'Failed', source: '/token', token: { kind: 'none' } } as const
  return formatRefusal({ kind: 'refuse', reason, ...details }, K0S_DIR)
}

function listShellLines (section: string): string[] {
  const blocks = [...section.matchAll(/```sh\n.*\n([^]*?)\n *```/g)]
  return blocks.flatMap(([, block = '']) => block.split('\n').map(line => line.trim()))
}

t.test('a refusal advises nothing that creates a cluster, and leads to the runbook', async t => {
  for (const reason of REASONS) {
    t.notMatch(describe(reason), CREATES_CLUSTER, reason)
    t.equal(describe(reason).includes('not mounted, mount it'), MAY_LACK_DISK[reason], reason)
    t.match(describe(reason), 'See "If the guard refuses" in docs/k0s-runbooks.md', reason)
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

t.test('the runbooks need no executable in the working directory', async t => {
  t.notMatch(PAGE, './lockkeeper')
})
