/** test/long/commands/scheduled-backup.test.ts runs the real etcdutl on a damaged database. */
import { readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { withDatabaseCheck } from '../../../../src/cluster/backup/check.ts'
import type { CheckOptions } from '../../../../src/cluster/backup/check.ts'
import { errorCode } from '../../../../src/lib/errors.ts'
import { scratchDirectory } from '../../../support/scratch.ts'

const PASSES = 'test "$(cat "$3")" = "two chunks" && echo \'{"revision": 7}\''

/** Returns the code of the error or of the warning, or else `verified`. `script` stands in for etcdutl. */
async function check (t: Test, script: string, overrides: Partial<CheckOptions>): Promise<string> {
  const scratchDir = scratchDirectory(t)
  const etcdutl = join(scratchDir, 'etcdutl')
  writeFileSync(etcdutl, `#!/bin/sh\n${script}\n`, { mode: 0o700 })
  const options = { etcdutl, scratchDir, signal: new AbortController().signal, ...overrides }
  return withDatabaseCheck(options, async copy => {
    for (const chunk of ['two ', 'chunks']) await copy?.(Buffer.from(chunk))
    t.same(readdirSync(scratchDir), ['etcdutl'], 'the copy has no name')
  }).then(([, warnings]) => warnings[0]?.code ?? 'verified', errorCode)
}

function crash (signal: string): string {
  return `printf 'fatal error: fault\\n[signal ${signal}: code=0x1]\\n' >&2; exit 2`
}

function exitWith (message: string): Partial<CheckOptions> {
  return { rehearse: async () => Promise.reject(new Error(`etcd exited (exit code 2): ${message}`)) }
}

t.test('only a completed check verifies or condemns a backup, and an incomplete one displaces nothing', async t => {
  const cases: ReadonlyArray<readonly [string, string, Partial<CheckOptions>, string, string]> = [
    ['intact', PASSES, {}, 'verified', 'verified'],
    ['an error', 'echo "Error: integrity check failed" >&2; exit 1', {}, 'BackupInvalid', 'BackupInvalid'],
    ['a panic', 'echo "panic: assertion failed" >&2; exit 2', {}, 'BackupInvalid', 'BackupInvalid'],
    ['a wild pointer', crash('SIGSEGV'), {}, 'BackupInvalid', 'BackupInvalid'],
    ['an unreadable page', crash('SIGBUS'), {}, 'ChecksumsOnly', 'VerificationFailed'],
    ['no mmap', 'echo "Error: no such device" >&2; exit 1', {}, 'ChecksumsOnly', 'VerificationFailed'],
    ['no files', 'echo "Error: open db: too many open files" >&2; exit 1', {}, 'ChecksumsOnly', 'VerificationFailed'],
    ['no pages', 'echo "fatal error: failed to reserve page summary memory" >&2; exit 2', {}, 'ChecksumsOnly',
      'VerificationFailed'],
    ['a bad lease', PASSES, exitWith('failed to Unmarshal lease proto item'), 'BackupInvalid', 'BackupInvalid'],
    ['no room for etcd', PASSES, exitWith('no space left on device'), 'ChecksumsOnly', 'VerificationFailed'],
    ['killed', 'kill -KILL $$', {}, 'ChecksumsOnly', 'VerificationFailed'],
    ['no memory', 'echo "fatal error: out of memory" >&2; exit 2', {}, 'ChecksumsOnly', 'VerificationFailed'],
    ['no copy', PASSES, { scratchDir: '/dev/null/missing' }, 'ChecksumsOnly', 'VerificationFailed'],
    ['no etcdutl', PASSES, { etcdutl: undefined }, 'ChecksumsOnly', 'ChecksumsOnly']
  ]
  for (const [name, script, options, asNew, asReplacement] of cases) {
    t.equal(await check(t, script, options), asNew, name)
    t.equal(await check(t, script, { ...options, displaces: true }), asReplacement, `${name}, as a replacement`)
  }
})
