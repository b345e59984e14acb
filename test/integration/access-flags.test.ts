/** Checks the table of access flags against etcd itself. The `versions` suite repeats this for etcd 3.4 to 3.7. */
import { spawnSync } from 'node:child_process'
import t from 'tap'
import { ACCESS_FLAGS, completeAccessFlags } from '../../src/etcd/access-flags.ts'
import { findTestEtcd } from '../support/etcd.ts'

const { stdout, stderr } = spawnSync(await findTestEtcd(), ['--help'], { encoding: 'utf8' })
const sections = (stdout + stderr).split(/^(?=\S)/m)

for (const heading of ['Security:', 'Auth:']) {
  t.test(`every flag under "${heading}" in etcd's help has a row, with etcd's default`, async t => {
    const section = sections.find(text => text.startsWith(heading)) ?? ''
    const lines = [...section.matchAll(/^\s+--([\w-]+) ?'?([^'\n]*)/gm)]
    const defaults = new Map(lines.map(([, name = '', value = '']) => [name, value]))
    t.ok(defaults.size >= 3, 'the section was found')
    t.same([...defaults.keys()].filter(name => !ACCESS_FLAGS.has(name)), [])

    const compared = [...defaults].filter(([name]) => ACCESS_FLAGS.get(name)?.rule !== 'ignored')
    t.strictSame(completeAccessFlags(new Map(compared)), completeAccessFlags(new Map()))
  })
}
