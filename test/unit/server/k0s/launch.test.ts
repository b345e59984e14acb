import t from 'tap'
import { readStartupConfig } from '../../../../src/server/k0s/config.ts'
import { assessNextStart } from '../../../../src/server/k0s/launch.ts'
import type { NextStart } from '../../../../src/server/k0s/launch.ts'

const FORCED = '{ extraArgs: { force-new-cluster: "true" } }'

type Row = readonly [runningEtcdSpec: string, nextEtcdSpec: string, NodeJS.ProcessEnv, NextStart]

const TABLE: Readonly<Record<string, Row>> = {
  'an unchanged configuration leads to the same data': ['{}', '{}', {}, 'same-data'],
  'another data-dir does not': ['{}', '{ extraArgs: { data-dir: /other } }', {}, 'unknown'],
  'nor does a malformed file': ['{}', '{', {}, 'unknown'],
  'nor a configuration file of etcd': ['{}', '{}', { ETCD_CONFIG_FILE: '/etcd.yaml' }, 'unknown'],
  'force-new-cluster counts in the file': ['{}', FORCED, {}, 'forces-new-cluster'],
  'in rawArgs': ['{}', '{ rawArgs: [--force-new-cluster] }', {}, 'forces-new-cluster'],
  'in the environment': ['{}', '{}', { ETCD_FORCE_NEW_CLUSTER: '1' }, 'forces-new-cluster'],
  'and until k0s has restarted without it': [FORCED, '{}', {}, 'forces-new-cluster'],
  'but not if it is false': ['{}', '{ extraArgs: { force-new-cluster: "false" } }', {}, 'same-data']
}

for (const [name, [runningSpec, nextSpec, environment, expected]] of Object.entries(TABLE)) {
  t.test(name, async t => {
    const formatConfig = (etcdSpec: string): string => `spec: { storage: { etcd: ${etcdSpec} } }`
    const dir = t.testdir({ running: formatConfig(runningSpec), next: formatConfig(nextSpec) })
    const running = await readStartupConfig(['k0s', 'controller', `--config=${dir}/running`])
    const command = ['k0s', 'controller', `--config=${dir}/next`]
    t.equal(await assessNextStart({ command, environment }, running), expected)
  })
}
