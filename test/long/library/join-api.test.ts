/** Runs the clauses of the join API against `lockkeeper/fastify`, in an application that differs from our server. */
process.env['TEST_DEPLOYMENT'] = 'plugin'
await import('../../integration/join-api.test.ts')
