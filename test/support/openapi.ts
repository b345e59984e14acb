/** The committed OpenAPI document, which has every route of a standalone server. */
import { join } from 'node:path'
import { fenceRoutes } from '../../src/member/fencing/plugin.ts'
import type { FenceRoutesOptions } from '../../src/member/fencing/plugin.ts'
import type { AppOptions } from '../../src/server/app.ts'

export const OPENAPI_FILE = join(import.meta.dirname, '..', '..', 'docs', 'openapi.json')

/** Adds the fencing routes to a test app. They validate requests, but cannot handle them. */
export const WITH_FENCE_ROUTES: Pick<AppOptions, 'plugins'> = {
  plugins: [async app => { await app.register(fenceRoutes, { fencer: {} } as FenceRoutesOptions) }]
}
