import type { FastifyInstance, InjectOptions } from 'fastify'
import type { Test } from 'tap'

/** Stops the limiter's clock, so that no window ends during the test. */
export function freezeTime (t: Test): void {
  const { now } = Date
  const frozenMs = now()
  Date.now = () => frozenMs
  t.teardown(() => { Date.now = now })
}

/** Sends requests one after another, and counts each status. */
export async function countStatuses (
  app: FastifyInstance, count: number, build: (index: number) => InjectOptions
): Promise<Record<number, number>> {
  const counts: Record<number, number> = {}
  for (let index = 0; index < count; index++) {
    const { statusCode } = await app.inject(build(index))
    counts[statusCode] = (counts[statusCode] ?? 0) + 1
  }
  return counts
}
