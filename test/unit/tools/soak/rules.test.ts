import t from 'tap'
import type { Event, Member, Operation } from '../../../tools/soak/history.ts'
import { createPlan, SLOW_EVENTS } from '../../../tools/soak/plan.ts'
import {
  canFormQuorum, checkClients, checkFailedSteps, checkPendingMembers, checkRestores, checkRevisions,
  listRemovedMembers, listServiceWitnesses, wasWritable
} from '../../../tools/soak/rules.ts'

const HOSTS = ['a', 'b', 'c']
const VOTERS = HOSTS.map((name): Member => ({ id: name, name, peerUrl: `https://${name}:2380`, isLearner: false }))
const LEARNER: Member = { id: 'd', name: 'd', peerUrl: 'https://d:2380', isLearner: true }

function call (startMs: number, fields: Partial<Operation> = {}): Operation {
  return { client: 'a', kind: 'get', key: 'k', value: '', startMs, endMs: startMs + 10, clusterId: 'old', ...fields }
}

/** Returns one successful call per second and host. */
function serve (clusterId: string, hosts: readonly string[], fromSeconds: number, toSeconds: number): Operation[] {
  const seconds = Array.from({ length: toSeconds - fromSeconds }, (_, index) => fromSeconds + index)
  return seconds.flatMap(second => hosts.map(client => call(second * 1_000, { client, clusterId })))
}

function event (host: string, atSeconds: number, detail: string): Event {
  return { type: 'command', name: '', hosts: [host], detail, startMs: atSeconds * 1e3, endMs: (atSeconds + 5) * 1e3 }
}

t.test('a second member that does not vote yet is a violation', async t => {
  const list = (...members: Member[]): Operation[] => [call(0, { kind: 'members', members: [...VOTERS, ...members] })]
  t.same(checkPendingMembers(list(LEARNER)), [])
  t.equal(checkPendingMembers(list(LEARNER, { ...LEARNER, name: '', isLearner: false })).length, 1)
})

t.test('a revision may go back only between concurrent calls, or across a restore', async t => {
  const put = call(0, { kind: 'put', revision: 5 })
  t.same(checkRevisions([put, call(5, { revision: 4 })]), [])
  t.same(checkRevisions([put, call(20, { revision: 4, clusterId: 'new' })]), [])
  t.same(checkRevisions([put, call(20, { revision: 5 })]), [])
  t.equal(checkRevisions([put, call(20, { revision: 4 })]).length, 1)
  t.equal(checkRevisions([put, call(20, { kind: 'put', revision: 5 })]).length, 1, 'two writes share a revision')
})

t.test('only a command that is still running may stop an established cluster', async t => {
  const restore = event('c', 100, 'lockkeeper restore --yes backup.tgz')
  const check = (events: Event[], old = serve('old', HOSTS, 0, 130)): number => {
    const operations = [call(0, { kind: 'members', members: VOTERS }), ...old, ...serve('new', ['c'], 130, 200)]
    return checkRestores({ operations, events }).length
  }
  t.equal(check([restore]), 1)
  t.equal(check([restore, event('c', 120, 'power cut')]), 1, 'a fault on a minority is no excuse')
  t.equal(check([restore, event('a', 125, 'power cut')]), 0, 'a fault took its majority')
  t.equal(check([event('c', 126, 'lockkeeper restore --yes --force backup.tgz')]), 0)
  t.equal(check([event('c', 100, 'lockkeeper restore --yes --force backup.tgz')]), 1, 'the force has lapsed')
  t.equal(check([restore, event('a', 40, 'power cut')]), 1, 'a fault that ended over a minute ago is no excuse')
  t.equal(check([restore, event('c', 128, 'lockkeeper fence old --yes')]), 0)
  t.equal(check([restore], [...serve('old', HOSTS, 0, 50), ...serve('old', HOSTS, 70, 130)]), 0, 'a recent outage')
  t.equal(check([restore], serve('old', HOSTS, 0, 99)), 0, 'it had already stopped')
})

t.test('a host is a witness once it has had time to record that its cluster served after every notice', async t => {
  const list = (events: Event[], operations = serve('old', HOSTS, 0, 130)): string[] | undefined =>
    listServiceWitnesses({ operations, events }).get('old')
  const restore = event('d', 100, 'lockkeeper restore --yes --force backup.tgz')
  t.same(list([]), HOSTS)
  t.same(list([restore]), HOSTS)
  t.same(list([restore, event('a', 112, 'full disk')]), ['b', 'c'])
  t.same(list([restore, event('a', 125, 'full disk')]), HOSTS, 'a later fault does not erase the record')
  t.equal(list([restore, event('d', 120, 'lockkeeper fence old --yes')]), undefined)
  t.equal(list([restore], serve('old', HOSTS, 0, 110)), undefined, 'it stopped right after the notice')
  t.equal(list([restore], serve('old', HOSTS, 70, 130)), undefined, 'it has not served for a minute')
})

t.test('a step of the test may fail only during a fault on its host, or during a command', async t => {
  const step = { host: 'a', detail: 'the read failed', startMs: 100_000, endMs: 101_000 }
  const fault = (host: string, atSeconds: number): Event => ({ ...event(host, atSeconds, ''), type: 'fault' })
  const check = (...events: Event[]): string[] => checkFailedSteps([step], events)
  t.same(check(), ['a was left alone, but the read failed'])
  t.same(check(fault('a', 98)), [])
  t.same(check(fault('a', 92)), [], 'the host is still recovering')
  t.same(check(event('b', 98, 'lockkeeper fence new --yes')), [])
  t.equal(check(fault('b', 98)).length, 1, 'a fault on another host is no excuse')
  t.equal(check(fault('a', 80)).length, 1, 'a fault that is over is no excuse')
  t.equal(check(event('a', 94.9, 'lockkeeper restore --yes b.tgz')).length, 1, 'nor is the restore that it checks')
})

t.test('a client whose calls fail is working, but one without calls is not', async t => {
  const failed = call(95_000, { client: 'b', error: 'connection refused' })
  const operations = [call(10_000, { client: 'c' }), call(95_000), failed]
  t.same(checkClients(operations, HOSTS, 100_000), ['the client on c has stopped'])
})

t.test('a cluster was writable if writes were acknowledged before, during and after a period', async t => {
  const write = (...seconds: number[]): Operation[] => seconds.map(second => call(second * 1_000, { kind: 'put' }))
  const timedOut: Operation =
    { client: 'a', kind: 'put', key: 'k', value: '', startMs: 14_000, endMs: 15_000, error: 'deadline exceeded' }
  const cases = [
    ['steady writes', write(9, 13, 17, 21), true],
    ['outages at other times', write(0, 9, 13, 17, 21, 40), true],
    ['writes through different hosts', [...write(9, 17, 21), call(13_000, { kind: 'put', client: 'b' })], true],
    ['no write before', write(11, 14, 17, 21), false],
    ['no write after', write(9, 13, 17, 19), false],
    ['a last write that began during it', [...write(9, 13, 17), call(19_000, { kind: 'put', endMs: 21_000 })], false],
    ['a pause', write(9, 11, 18, 21), false],
    ['a pause with reads', [...write(9, 11, 18, 21), call(14_000)], false],
    ['a pause with a failed write', [...write(9, 11, 18, 21), timedOut], false]
  ] as const
  for (const [name, operations, expected] of cases) {
    t.equal(wasWritable(operations, { startMs: 10_000, endMs: 20_000 }), expected, name)
  }
})

t.test('a member that is missing from any later list of its cluster was removed', async t => {
  const list = (atMs: number, members: Member[], clusterId = 'old'): Operation =>
    call(atMs, { kind: 'members', members, clusterId })
  const check = (...later: Operation[]): string[] =>
    listRemovedMembers([list(0, [...VOTERS, LEARNER]), list(50, VOTERS), ...later], 100)
  t.same(check(), [])
  t.same(check(list(200, VOTERS)), [])
  t.same(check(list(200, VOTERS.slice(1)), list(300, VOTERS)), ['a'])
  t.same(check(list(200, [LEARNER], 'new')), [])
})

t.test('a quorum must not depend on whether a learner was promoted', async t => {
  t.ok(canFormQuorum(VOTERS, ['a', 'b']))
  t.notOk(canFormQuorum(VOTERS, ['a']))
  t.notOk(canFormQuorum([...VOTERS, LEARNER], ['a', 'b']))
  t.notOk(canFormQuorum([], ['a']))
})

t.test('a seed determines its plan', async t => {
  const describe = (seed: number): string => JSON.stringify(createPlan(seed))
  t.equal(describe(1), describe(1))
  t.not(describe(1), describe(2))
})

t.test('many plans forget a spare, and each of those boots it again', async t => {
  const plans = Array.from({ length: 200 }, (_, seed) => createPlan(seed))
  const kinds = plans.map(({ hasSpare, rounds }) => {
    const names = rounds.flatMap(({ siteEvent }) => siteEvent?.name ?? []).filter(name => !SLOW_EVENTS.includes(name))
    return [hasSpare ? 'spare:' : 'no spare:', ...names].join(' ')
  })
  const expected = [
    'no spare:', 'no spare: sitePowerCut', 'spare: forgetSpare bootSpare', 'spare: forgetSpare sitePowerCut'
  ]
  t.same([...new Set(kinds)].sort(), expected)
  for (const kind of expected) t.ok(kinds.filter(other => other === kind).length >= plans.length / 10, kind)
})

t.test('every plan has both rounds of slow hosts, each after a repair', async t => {
  const plans = Array.from({ length: 200 }, (_, seed) => createPlan(seed))
  for (const name of SLOW_EVENTS) {
    const previousRounds = plans.map(({ rounds }) => rounds[rounds.findIndex(it => it.siteEvent?.name === name) - 1])
    t.ok(previousRounds.every(round => round?.isRepaired === true), name)
  }
})
