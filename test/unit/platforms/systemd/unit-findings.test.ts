import t from 'tap'
import { createFinding } from '../../../../src/api/status/findings.ts'
import type { Finding } from '../../../../src/api/status/findings.ts'
import { diagnoseUnits } from '../../../../src/platforms/systemd/unit-findings.ts'
import type { UnitState } from '../../../../src/platforms/systemd/unit-findings.ts'

const FAILED = { ActiveState: 'failed', SubState: 'failed', Result: 'exit-code' }
const RESTARTING = { ActiveState: 'activating', SubState: 'auto-restart', Result: 'exit-code' }
const IDLE = { ActiveState: 'inactive', SubState: 'dead', Result: 'success' }
const BACKUP = 'lockkeeper-backup.service'
const SYNC = 'lockkeeper-sync.service'

t.test('a failed unit is reported, unless an error of another check may explain it', async t => {
  const error = [createFinding('SyncStopped', '', '')]
  const cases: ReadonlyArray<readonly [string, UnitState, readonly Finding[], boolean]> = [
    ['a failed backup', { Id: BACKUP, ...FAILED }, [], true],
    ['a failed backup, beside an error', { Id: BACKUP, ...FAILED }, error, true],
    ['a failed timer', { Id: 'lockkeeper-backup.timer', ...FAILED }, [], true],
    ['a backup that succeeded', { Id: BACKUP, ...IDLE }, [], false],
    ['a crash loop', { Id: SYNC, ...RESTARTING }, [], true],
    ['a restart after a clean exit', { Id: SYNC, ...RESTARTING, Result: 'success' }, [], false],
    ['a daemon, beside an error', { Id: SYNC, ...FAILED }, error, false]
  ]
  for (const [name, unit, others, isReported] of cases) {
    t.same(diagnoseUnits([unit], others).map(({ code }) => code), isReported ? ['UnitFailed'] : [], name)
  }
})

t.test('if systemd does not respond, an installed backup service is reported as unchecked', async t => {
  t.match(diagnoseUnits(undefined, [], true), [{ code: 'CheckIncomplete' }])
  t.same(diagnoseUnits(undefined, [], false), [])
})
