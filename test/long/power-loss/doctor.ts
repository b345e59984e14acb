/** Checks that after an interrupted command, `doctor` either passes or names a command that helps. */
import { FIND_ETCD } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { waitForServices } from './cluster.ts'
import type { Job } from './cuts.ts'

/** The commands in a finding that repair this host. Others only inspect it, or give a member up for lost. */
const REMEDY = /(?<=`)(lockkeeper (install|uninstall|restore|fence|member (sync|unfence))|systemctl (re)?start)[^`]*/g
/** A finding's message and its remediation, or the error on a host that has nothing to examine. */
const ERROR = /^ERROR .*(\n .*)*|cannot locate etcd: .*/gm
/** Only ends a remedy that hangs. On a busy machine, one that restarts k0s takes over a minute. */
const REMEDY_TIMEOUT_SECONDS = 300
const REPAIR_TIMEOUT_MS = 2 * REMEDY_TIMEOUT_SECONDS * 1_000

type Log = (text: string) => void

/** Waits until `doctor` passes or names a remedy. */
export async function consultDoctor (job: Job, log: Log): Promise<void> {
  await until('doctor passes or names a remedy', async () => readRemedies(job, log))
}

/** Runs what `doctor` prints, until it passes or asks for the interrupted command. */
export async function followDoctor (job: Job, log: Log): Promise<void> {
  await until('the remedies of doctor have worked', async () => {
    const remedies = await readRemedies(job, log)
    const isRerunNext = remedies.some(remedy => job.command.includes(remedy))
    if (remedies.length === 0 || isRerunNext) return true
    const command = `PATH=/root:$PATH timeout ${REMEDY_TIMEOUT_SECONDS} ${remedies[0]}`
    const { code, output } = await job.host.run(`echo ${job.token ?? ''} | ${command}`)
    log(`\`${remedies[0]}\` exited with code ${code}\n${output}`)
    return false
  }, REPAIR_TIMEOUT_MS)
}

/**
 * Returns the commands that `doctor` asks for, or none if the host needs no repair.
 * @throws Error if it reports an error without one
 */
async function readRemedies ({ host, lacksQuorum }: Job, log: Log): Promise<string[]> {
  await waitForServices(host)
  // A member that runs has done all that it can. `doctor` would wait 20 s for its peers.
  if (lacksQuorum === true && await host.check(FIND_ETCD)) return []
  const { code, output } = await host.run('./lockkeeper doctor')
  if (code === 0) return []
  log(`doctor exited with code ${code}\n${output}`)
  const remedies = output.match(ERROR)?.join().match(REMEDY) ?? []
  if (remedies.length === 0) throw new Error(`doctor names no remedy: ${output}`)
  return remedies
}
