/**
 * The part of tap's API that the tests of the rules use. tap takes seconds to start and runs once per process, whereas
 * this runs a test file in milliseconds. Comparisons use tap's own library, and a failed assertion throws.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { has, hasStrict, match, same, strict } from 'tcompare'

export class Test {
  readonly #subtests: Array<readonly [name: string, body: (t: Test) => unknown]> = []
  readonly #teardowns: Array<() => unknown> = []

  test (name: string, body: (t: Test) => unknown): void { this.#subtests.push([name, body]) }
  teardown (callback: () => unknown): void { this.#teardowns.unshift(callback) }
  pass (): void { /* Nothing to check. */ }
  ok (value: unknown): void { assert.ok(value) }
  notOk (value: unknown): void { assert.ok(!value) }
  equal (found: unknown, wanted: unknown): void { assert.ok(found === wanted, 'not equal') }
  not (found: unknown, unwanted: unknown): void { assert.ok(found !== unwanted, 'equal') }
  same (found: unknown, wanted: unknown): void { assert.ok(same(found, wanted).match, 'not the same') }
  strictSame (found: unknown, wanted: unknown): void { assert.ok(strict(found, wanted).match, 'not the same') }
  match (found: unknown, pattern: unknown): void { assert.ok(match(found, pattern).match, 'no match') }
  has (found: unknown, wanted: unknown): void { assert.ok(has(found, wanted).match, 'missing fields') }
  hasStrict (found: unknown, wanted: unknown): void { assert.ok(hasStrict(found, wanted).match, 'missing fields') }
  notMatch (found: unknown, pattern: unknown): void { assert.ok(!match(found, pattern).match, 'unexpected match') }
  type (value: unknown, type: string): void { assert.equal(typeof value, type) }
  doesNotThrow (action: () => unknown): void { action() }
  async resolves (promise: Promise<unknown>): Promise<void> { await promise }

  testdir (files: Readonly<Record<string, string>> = {}): string {
    const directory = mkdtempSync(join(tmpdir(), 'lockkeeper-mutation-'))
    this.teardown(() => { rmSync(directory, { recursive: true }) })
    for (const [name, content] of Object.entries(files)) writeFileSync(join(directory, name), content)
    return directory
  }

  /** Runs `body`, then the subtests that it declared. Throws at the first failure. */
  async run (body: (t: Test) => unknown): Promise<void> {
    try {
      await body(this)
      for (const [name, subtest] of this.#subtests) {
        await new Test().run(subtest).catch((cause: unknown) => { throw new Error(`${name}: ${String(cause)}`) })
      }
    } finally {
      for (const teardown of this.#teardowns) await teardown()
    }
  }
}
