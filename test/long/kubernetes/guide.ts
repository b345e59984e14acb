/** Runs the commands of deploy/helm/docs/recipes.md against a release. Requires bash and jq. */
import { randomBytes } from 'node:crypto'
import { mkdir, readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { parse } from 'yaml'
import { VERSION } from '../../../src/lib/version.ts'
import type { Teardown } from '../../support/etcd.ts'
import { REPO_ROOT } from '../../support/executable.ts'
import { scratchDirectory } from '../../support/scratch.ts'
import { CHART, ChartRelease, IMAGE, run, splitImage } from './release.ts'

export const EXAMPLES = 'deploy/helm/examples'
export const RCLONE = process.env['KUBERNETES_RCLONE'] ?? 'rclone/rclone:1'
const { repository, tag } = splitImage(IMAGE)
/** What every installation in a test adds to the guide's values. */
export const TEST_VALUES = `--set-string=image.repository=${repository},image.tag=${tag},resources.requests.cpu=10m`

/** Returns a guide's only code block that contains `text`. */
export async function readBlock (text: string, page = 'recipes.md'): Promise<string> {
  const guide = await readFile(join(REPO_ROOT, 'deploy/helm/docs', page), 'utf8')
  const blocks = [...guide.matchAll(/^```\w+\n(.*?)^```$/gms)].map(([, block = '']) => block)
  const [block, ...others] = blocks.filter(block => block.includes(text))
  if (block === undefined || others.length > 0) throw new Error(`the guide needs exactly one code block with ${text}`)
  return block
}

/** Returns values with which `networkPolicy.clients` is the guide's block that contains `text`. */
export async function admit (text: string): Promise<object> {
  return { networkPolicy: { clients: parse(await readBlock(text)) as unknown } }
}

export class RecipeRelease extends ChartRelease {
  /** The working directory of the guide's commands. It has a copy of the examples, with the test's images. */
  readonly directory: string

  private constructor (t: Teardown) {
    super(`recipes-${randomBytes(3).toString('hex')}`)
    this.directory = scratchDirectory(t)
  }

  /** Creates the namespace, and installs nothing. */
  static async create (t: Teardown): Promise<RecipeRelease> {
    const release = new RecipeRelease(t)
    await release.createNamespace(t)
    await mkdir(join(release.directory, EXAMPLES), { recursive: true })
    for (const name of await readdir(join(REPO_ROOT, EXAMPLES))) {
      const example = (await readFile(join(REPO_ROOT, EXAMPLES, name), 'utf8'))
        .replace(`ghcr.io/OWNER/lockkeeper:${VERSION}`, IMAGE).replace('rclone/rclone:1', RCLONE)
      await writeFile(join(release.directory, EXAMPLES, name), example)
    }
    return release
  }

  /** Installs the chart, and waits until its pods are ready. It has one member, unless `values` has `replicas`. */
  async install (values: object = {}): Promise<void> {
    const file = join(this.directory, 'values.json')
    await writeFile(file, JSON.stringify({ fullnameOverride: 'etcd', replicas: 1, ...values }))
    await this.helm('install', 'etcd', CHART, TEST_VALUES, `--values=${file}`)
    await this.kubectl('rollout status statefulset/etcd --timeout=4m')
  }

  /**
   * Runs the guide's code block that contains `text`, and returns its stdout. Rejects if a command fails.
   * @param adapt changes the commands as a reader would
   * @param page another guide than the recipes
   */
  async follow (text: string, adapt = (commands: string) => commands, page?: string): Promise<string> {
    const script = `
      cd ${this.directory}
      kubectl () { command kubectl --namespace=${this.namespace} "$@"; }
      helm () { command helm --namespace=${this.namespace} "$@" ${TEST_VALUES}; }
      ${adapt(await readBlock(text, page)).replaceAll('CHART', CHART)}`
    return String(await run('bash', ['-euo', 'pipefail', '-c', script]))
  }
}
