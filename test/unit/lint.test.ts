import { ESLint, Linter } from 'eslint'
import t from 'tap'
import { REPO_ROOT } from '../support/executable.ts'

const RULES = ['no-restricted-imports', 'no-restricted-syntax']

t.test('the linter rejects changes to files that bypass the durable module', async t => {
  const config = await new ESLint({ cwd: REPO_ROOT }).calculateConfigForFile('src/example.ts')
  const rules: Linter.RulesRecord = {}
  for (const name of RULES) rules[name] = config?.rules?.[name] ?? 'off'
  const isRejected = (code: string): boolean =>
    new Linter().verify(code, { rules }).some(({ message }) => message.includes('lib/durable.ts'))

  const bypasses = [
    'import { rename } from "node:fs/promises"',
    'import { unlinkSync } from "fs"',
    'import { promises } from "node:fs"',
    'import fs from "node:fs"',
    'import * as fs from "node:fs/promises"',
    'import writeFileAtomic from "write-file-atomic"',
    'await import("node:fs/promises")',
    'await open(path, "r+")',
    'await open(path, flags)',
    'openSync(path, constants.O_WRONLY)'
  ]
  for (const code of bypasses) t.ok(isRejected(code), code)
  t.notOk(isRejected('import { open, readFile } from "node:fs/promises"; await open(path, "r")'), 'reading is allowed')
})
