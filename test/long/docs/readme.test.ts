/** Runs the commands of the tour against a server on a free port. Requires curl. */
import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { REPO_ROOT } from '../../support/executable.ts'
import { createJoinToken, readStatus, startServer, startVoter, temporaryDirectory } from '../../support/server.ts'

const TOUR = readFileSync(join(REPO_ROOT, 'docs/tour.md'), 'utf8')

/** Returns the contents of the code block that contains `text`. */
function findBlock (text: string): string {
  const block = [...TOUR.matchAll(/^```\w+\n([^]*?)^```$/gm)].find(([, contents]) => contents?.includes(text))
  if (block?.[1] === undefined) throw new Error(`no code block in the tour contains "${text}"`)
  return block[1]
}

t.test('the curl requests get the responses that the tour shows, and the learner can be removed', async t => {
  const server = await startServer(t)
  await startVoter(t, `--data-dir=${await temporaryDirectory(t)}`, await createJoinToken(server))
  const run = async (script: string): Promise<string> => {
    const options = { cwd: REPO_ROOT, env: { ...process.env, NODE_OPTIONS: '', LOCKKEEPER_DATA_DIR: server.dataDir } }
    return (await promisify(execFile)('sh', ['-ec', script.replace(':9443', `:${server.port}`)], options)).stdout
  }

  const output = await run(findBlock('curl'))
  const shown = findBlock('HTTP/1.1')
  const listStatusLines = (text: string): string[] => text.split(/\r?\n/).slice(0, 2)
  t.same(listStatusLines(output), listStatusLines(shown), 'nothing hides the 503')
  t.match(output, /^retry-after: [1-5]\r$/m)
  const fields = [...shown.matchAll(/("\w+"): ("[^"]+")/g)].map(([, key = '', value = '']) => `${key}:${value}`)
  t.ok(fields.length > 0)
  t.same(fields.filter(field => !output.includes(field)), [])

  await run(findBlock('member remove'))
  t.equal((await readStatus(server)).members.length, 2)
})
