import { readdirSync, readFileSync } from 'node:fs'
import t from 'tap'
import { parse } from 'yaml'

interface Task {
  readonly 'name': string
  readonly 'block'?: readonly Task[]
  readonly 'register'?: string
  readonly 'when'?: string
  readonly 'no_log'?: unknown
  readonly 'ignore_errors'?: unknown
  readonly 'ansible.builtin.fail'?: { readonly msg: string }
}

const DIRECTORY = new URL('../../deploy/ansible/', import.meta.url)
/** Matches a task that uses the variable `token`, or runs a command that prints or reads a token. */
const USES_TOKEN = /token\.stdout|"register":"token"|--token|'token', 'create'|rotate \+ \['start'/

function flatten (tasks: readonly Task[]): Task[] {
  return tasks.flatMap(task => task.block === undefined ? [task] : flatten(task.block))
}

for (const file of readdirSync(DIRECTORY)) {
  const plays = parse(readFileSync(new URL(file, DIRECTORY), 'utf8')) as Array<{ tasks: Task[] }>
  const tasks = flatten(plays.flatMap(play => play.tasks))
  const secretTasks = tasks.filter(task => USES_TOKEN.test(JSON.stringify(task)))

  t.test(`${file} logs no task that has a token, at any verbosity`, async t => {
    t.equal(secretTasks.length, file === 'reboot.yml' ? 0 : 2, 'if a task creates a token, one other uses it')
    for (const task of secretTasks) t.equal(task.no_log, true, task.name)
  })

  if (secretTasks.length === 0) continue
  t.test(`${file} fails with the error that no_log hides`, async t => {
    for (const task of secretTasks) {
      const { name, register = '' } = task
      t.equal(task.ignore_errors, true, name)
      t.match(tasks[tasks.indexOf(task) + 1], {
        'when': `${register} is failed`, 'ansible.builtin.fail': { msg: `${register}.stderr` }
      }, name)
    }
  })
}
