/** How an operator carries out what a refusal or `doctor` says. The first entry that fits is followed. */
import { formatEtcdctl, listMembers } from '../audit/etcdctl.ts'
import { SHARED_DIR } from './host.ts'
import { NotApplicable, RESTARTING } from './operator.ts'
import type { Advice, Advised } from './operator.ts'
import { finishRotation, restartMembers, ROTATION_FILE } from './procedures.ts'
import type { Site } from './site.ts'

const OTHER_CA_KEY = `${SHARED_DIR}/other-ca.key`

const runAsPrinted: Advice['follow'] = async ({ operator, host, argument }) => operator.run(host, argument)

function hasMemberOff ({ operator: { site } }: Advised): boolean {
  return site.members.some(({ isOn }) => !isOn)
}

/** Returns the IDs of the members whose hosts the operator has given up. */
async function listLostMembers (site: Site): Promise<string[]> {
  const { members = [] } = await listMembers(site.node) ?? {}
  const lost = members.filter(member => !site.members.some(({ address }) => address === member.address))
  return lost.filter(({ isLearner }) => !isLearner).map(({ id }) => id)
}

async function copyCaKey ({ operator: { site }, argument }: Advised): Promise<void> {
  const owner = site.hosts.find(({ address }) => address === argument)!
  await owner.mustRun(`cp ${owner.memberDir}/pki/ca.key ${OTHER_CA_KEY}`)
}

async function upgrade ({ operator, argument }: Advised): Promise<void> {
  for (const host of operator.site.members.filter(({ config }) => config.release === 'previous')) {
    host.config.release = 'current'
    await operator.restart(host)
    if (argument !== '') await operator.run(host, argument)
  }
}

export const ADVICE: readonly Advice[] = [
  { pattern: /--assume-lost/, add: () => '--assume-lost' },
  { pattern: /--replace-cluster[ =]([0-9a-f]{8,})/, add: ({ argument }) => `--force --replace-cluster=${argument}` },
  { pattern: /(?:add|use) --force/i, add: () => '--force' },
  { pattern: /--yes/, add: () => '--yes' },
  {
    pattern: /Copy pki\/ca.key from the member's directory on ([\d.]*\d)/,
    follow: copyCaKey,
    add: () => `--ca-key=${OTHER_CA_KEY}`
  },
  {
    pattern: /To replace that cluster, restore on one of its nodes/,
    follow: () => Promise.reject(new NotApplicable('no other host can replace this cluster'))
  },
  { pattern: /Pass its token with --token-file/, add: () => `--token-file=${ROTATION_FILE}` },
  {
    pattern: /`etcdctl (member remove \w+)`/,
    follow: async ({ host, argument }) => host.mustRun(`${formatEtcdctl(host)} ${argument}`),
    replacesCommand: true
  },
  { pattern: /`lockkeeper (resume|defrag --compact|defrag)`/, follow: runAsPrinted },
  {
    pattern: /`lockkeeper (fence \w+)`/,
    follow: async ({ operator, host, argument }) => operator.run(host, `${argument} --yes`)
  },
  {
    pattern: /\bStart (?:it|the member|them)\b|Check (?:its host|the joiner's log)/i,
    isWanted: hasMemberOff,
    follow: async ({ operator }) => operator.boot(operator.site.members)
  },
  {
    pattern: /lockkeeper member remove|remove it/,
    isWanted: async ({ operator }) => (await listLostMembers(operator.site)).length > 0,
    async follow ({ operator }) {
      const { site } = operator
      for (const id of await listLostMembers(site)) await operator.run(site.node, `member remove --yes ${id}`)
    }
  },
  { pattern: /`lockkeeper (maintenance end \w+)`/, follow: runAsPrinted },
  { pattern: RESTARTING, follow: async ({ operator }) => operator.awaitRestart() },
  {
    pattern: /Complete the rotation|rotate-ca (?:finish|start --token-file)/,
    follow: async ({ operator }) => finishRotation(operator)
  },
  { pattern: /restart `lockkeeper run` on each host/i, follow: async ({ operator }) => restartMembers(operator) },
  {
    pattern: /cannot write to (\S+): it contains a ca.crt from a different CA. Choose another directory/,
    follow: async ({ host, argument }) => host.mustRun(`rm --recursive ${argument}`)
  },
  { pattern: /Upgrade them, and run `lockkeeper (member sync)` there/, follow: upgrade },
  { pattern: /Upgrade every server first/, follow: upgrade },
  {
    pattern: /`lockkeeper (?:status|doctor)`/,
    isWanted: ({ isRefusal }) => isRefusal,
    follow: async ({ operator }) => operator.consultDoctor(operator.site.node, ['error', 'warning'])
  }
]
