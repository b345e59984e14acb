/** Every remedy must work on the platform on which it is printed. */
import type { Command } from 'commander'
import t from 'tap'
import { choosePlatform } from '../../../src/cli/platform.ts'
import { loadProgram } from '../../../src/cli/program.ts'
import type { Remedies } from '../../../src/member/remedies.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { podPlatform } from '../../../src/platforms/kubernetes/platform.ts'
import { libraryPlatform } from '../../../src/platforms/library/platform.ts'
import { processPlatform } from '../../../src/platforms/process/platform.ts'
import { systemdPlatform } from '../../../src/platforms/systemd/platform.ts'
import { describePod } from '../../support/pod.ts'

const POD = describePod('etcd-1')

interface Case {
  readonly remedies: Remedies
  /** The commands that exist on this platform, and do what the remedy says. */
  readonly allowed: RegExp
}

const CASES: Readonly<Record<string, Case>> = {
  systemd: {
    remedies: systemdPlatform(new MemberDir('/var/lib/etcd')).remedies,
    allowed: /^(systemctl|journalctl|lockkeeper (install member|member unfence|token create))\b/
  },
  run: {
    remedies: processPlatform(new MemberDir('/srv/node/member'), 'run').remedies,
    allowed: /^lockkeeper($| run| member unfence --data-dir \/srv\/node\/member$| token create --data-dir)/
  },
  join: {
    remedies: processPlatform(new MemberDir('/srv/m2'), 'join').remedies,
    allowed: /^lockkeeper($| join| serve$| member unfence --data-dir \/srv\/m2$| token create --data-dir)/
  },
  library: {
    remedies: libraryPlatform(new MemberDir('/srv/m2')).remedies,
    allowed: /^lockkeeper member unfence --data-dir \/srv\/m2$/
  },
  pod: {
    remedies: podPlatform(new MemberDir('/data/member'), POD).remedies,
    allowed: new RegExp(`^kubectl --namespace ${POD.namespace} `)
  }
}

/** Returns the text of each remedy, by name. */
function listTexts ({ join, useEtcd, rejoin, replace, ...fixed }: Remedies): Array<[string, string]> {
  return Object.entries({
    ...fixed,
    join: join(),
    joinWithOptions: join('--name m2'),
    useEtcd: useEtcd('3.6'),
    rejoin: rejoin('1f'),
    replace: replace('1f'),
    replaceUnknown: replace(undefined)
  })
}

function listCommands (text: string): string[] {
  return [...text.matchAll(/`([^`]+)`/g)].map(([, command = '']) => command)
}

/** Lists the options in a `lockkeeper` command line that its subcommand does not have. */
async function listUnknownOptions (commandLine: string): Promise<string[]> {
  const words = commandLine.split(' ')
  if (!words.includes('lockkeeper') || words[0] === 'systemctl') return []
  const args = words.slice(words.indexOf('lockkeeper') + 1)
  let command: Command = await loadProgram(args)
  for (const word of args) command = command.commands.find(subcommand => subcommand.name() === word) ?? command
  const known = command.options.map(({ long }) => long)
  return args.filter(word => word.startsWith('--') && !known.includes(word))
}

for (const [platform, { remedies, allowed }] of Object.entries(CASES)) {
  t.test(`every remedy under ${platform} names only commands that work there`, async t => {
    for (const [name, text] of listTexts(remedies)) {
      t.match(text, /^[a-z].*[^.]$/, `${name} completes a sentence`)
      for (const command of listCommands(text)) {
        t.match(command, allowed, name)
        t.same(await listUnknownOptions(command), [], `${name} uses existing options`)
      }
    }
  })
}

t.test('a remedy that starts a process selects the same member, and is safe to paste', async t => {
  t.match(processPlatform(new MemberDir('/srv/my etcd'), 'join').remedies.start,
    '`lockkeeper join --data-dir \'/srv/my etcd\'`')
  t.match(processPlatform(new MemberDir('/srv/node/member'), 'run').remedies.replace('1f'),
    '`lockkeeper run --data-dir /srv/node --move-aside 1f --token-file -`')
})

t.test('a command that does not run the member infers from its directory what does', async t => {
  t.match(choosePlatform(new MemberDir('/srv/node/member')).remedies.start, '`lockkeeper run --data-dir /srv/node`')
  t.match(choosePlatform(new MemberDir('/srv/node/members/m2')).remedies.start,
    '`lockkeeper join --data-dir /srv/node/members/m2`')
  t.match(choosePlatform(new MemberDir('/srv/node/members/member')).remedies.start, '`lockkeeper join ')
})
