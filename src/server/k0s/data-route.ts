/** GET /v1beta1/k0s/data: tells a reset controller whether this one has etcd data, even while k0s is stopped. */
import { readdir } from 'node:fs/promises'
import type { FastifyPluginAsync } from 'fastify'
import { PEER_LIMIT } from '../../api/plugins/rate-limit.ts'
import { ignoreCodes } from '../../lib/errors.ts'
import type { K0sConfig } from './config.ts'
import { DATA_PATH, DATA_STATEMENT } from './controllers.ts'
import { findDataPaths } from './launch.ts'
import { readStartRecord } from './record.ts'

const SCHEMA = { hide: true, response: { 200: DATA_STATEMENT } }

/** Returns the plugin with the route. It takes no token, because only a running Kubernetes could verify one. */
export function createDataRoute (config: K0sConfig, recordDir: string): FastifyPluginAsync {
  return async app => {
    app.get(DATA_PATH, { config: { roles: 'public', rateLimit: PEER_LIMIT }, schema: SCHEMA }, async () => {
      // A server outlives `k0s reset` and changes to k0s's configuration, so it looks again at each request.
      const walDir = (await readStartRecord(recordDir))?.walDir ?? findDataPaths(config, {})?.walDir
      const names = walDir === undefined ? [] : await readdir(walDir).catch(ignoreCodes('ENOENT')) ?? []
      return { hasData: names.some(name => name.endsWith('.wal')) }
    })
  }
}
