/** Runs a command that prompts on a terminal. Requires util-linux's `script`. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'

/** Runs a command on a pseudo-terminal. Once it has printed `prompt`, calls `answer` and types the result. */
export async function answerPrompt (
  command: readonly string[], prompt: string, answer: () => Promise<string>
): Promise<{ code: unknown, output: string }> {
  const child = spawn('script', ['-qec', command.map(arg => `'${arg}'`).join(' '), '/dev/null'])
  let output = ''
  child.stdout.on('data', (chunk: Buffer) => {
    const wasPrompted = output.includes(prompt)
    output += chunk.toString()
    if (!wasPrompted && output.includes(prompt)) void answer().then(input => child.stdin.write(input))
  })
  const [code] = await once(child, 'close') as unknown[]
  return { code, output }
}
