/**
 * The tree of commands. A process loads only the command that it runs, because `join` and `member recover` delay the
 * start of etcd, and `health` and `member sync` run often.
 */
import { Command } from 'commander'
import { VERSION } from '../lib/version.ts'
import { GROUPED_HELP } from './help.ts'
import { flattenCommands } from './run.ts'

/** Maps the name of each command to a function that loads it, given the arguments that follow the name. */
type CommandLoaders = Readonly<Record<string, (args: readonly string[]) => Promise<Command>>>

const MEMBER_COMMANDS: CommandLoaders = {
  'list': async () => (await import('./commands/member.ts')).listMembersCommand(),
  'remove': async () => (await import('./commands/member.ts')).removeCommand(),
  'sync': async () => (await import('./commands/sync.ts')).syncCommand(),
  'handover': async () => (await import('./commands/handover.ts')).handoverCommand(),
  'keep': async () => (await import('./commands/keep.ts')).keepCommand(),
  'recover': async () => (await import('./commands/recover.ts')).recoverCommand(),
  'unfence': async () => (await import('./commands/fence.ts')).unfenceCommand(),
  'take-turn': async () => (await import('./commands/turn.ts')).takeTurnCommand(),
  'end-turn': async () => (await import('./commands/turn.ts')).endTurnCommand()
}

const COMMANDS: CommandLoaders = {
  init: async () => (await import('./commands/init.ts')).initCommand(),
  run: async () => (await import('./commands/run.ts')).runNodeCommand(),
  serve: async () => (await import('./commands/serve.ts')).serveCommand(),
  join: async () => (await import('./commands/join.ts')).joinCommand(),
  leave: async () => (await import('./commands/leave.ts')).leaveCommand(),
  install: async () => (await import('./commands/install.ts')).installCommand(),
  uninstall: async () => (await import('./commands/uninstall.ts')).uninstallCommand(),
  guard: async () => (await import('./commands/guard.ts')).guardCommand(),
  restore: async () => (await import('./commands/restore.ts')).restoreCommand(loadProgram),
  fence: async () => (await import('./commands/fence.ts')).fenceCommand(),
  status: async () => (await import('./commands/status.ts')).statusCommand(),
  history: async () => (await import('./commands/history.ts')).historyCommand(),
  health: async () => (await import('./commands/health.ts')).healthCommand(),
  doctor: async () => (await import('./commands/doctor.ts')).doctorCommand(),
  member: async args => addCommands(memberCommand(), MEMBER_COMMANDS, args),
  maintenance: async () => (await import('./commands/maintenance.ts')).maintenanceCommand(),
  token: async () => (await import('./commands/token.ts')).tokenCommand(),
  cert: async () => (await import('./commands/cert.ts')).certCommand(),
  backup: async () => (await import('./commands/backup.ts')).backupCommand(),
  settings: async () => (await import('./commands/settings.ts')).settingsCommand(),
  pause: async () => (await import('./commands/pause.ts')).pauseCommand(),
  resume: async () => (await import('./commands/pause.ts')).resumeCommand(),
  defrag: async () => (await import('./commands/defrag.ts')).defragCommand(),
  docs: async () => (await import('./commands/docs.ts')).docsCommand(),
  completion: async () => (await import('./commands/completion.ts')).completionCommand(),
  complete: async () => (await import('./commands/completion.ts')).completeCommand(loadProgram)
}

/** Only service units and shells run these, so the help does not list them. Each still has its own --help. */
const INTERNAL_COMMANDS = ['guard', 'handover', 'recover', 'take-turn', 'end-turn', 'complete']

/** The headings in the help. Commands that are not listed here come last. */
const HELP_GROUPS: Readonly<Record<string, readonly string[]>> = {
  'Set up a node in the foreground:': ['init', 'run', 'serve', 'join', 'leave'],
  'Set up a node with systemd:': ['install', 'uninstall']
}
const OTHER_COMMANDS_HEADING = 'Operate a cluster:'

const COMMAND_GUIDE = `
Which command do I need?
  To try Lockkeeper on this machine     run --dev
  To create a new cluster               init (once, on one node), then run
  To add a node, with its own join API  run --token-file -
  To add only an etcd member            join --token-file -
  To add only the join API to an etcd   serve --etcd-endpoints URLS, or --k0s

With systemd, \`install member\` and \`install server\` set these up as services.
`

/** Creates the program with the command that `args` select. If they select none, it has all commands. */
export async function loadProgram (args: readonly string[] = []): Promise<Command> {
  const program = new Command('lockkeeper')
    .description('Admits controllers to an etcd cluster one at a time.')
    .version(VERSION)
    .configureHelp({ showGlobalOptions: true })
    .commandsGroup(OTHER_COMMANDS_HEADING)
    .helpCommand(true)
    .addHelpText('after', COMMAND_GUIDE)
  if (args[0] === '--version' || args[0] === '-V') return program
  await addCommands(program, COMMANDS, args)
  for (const command of program.commands.flatMap(flattenCommands)) command.configureHelp(GROUPED_HELP)
  for (const [heading, names] of Object.entries(HELP_GROUPS)) {
    for (const command of program.commands.filter(each => names.includes(each.name()))) command.helpGroup(heading)
  }
  return program
}

function memberCommand (): Command {
  return new Command('member').summary('list, remove, sync and unfence members')
}

async function addCommands (
  parent: Command, loaders: CommandLoaders, [name, ...args]: readonly string[]
): Promise<Command> {
  const all = Object.entries(loaders)
  const selected = all.filter(([candidate]) => candidate === name)
  // The help, and the suggestion for a misspelled name, need all commands.
  for (const [commandName, load] of selected.length > 0 ? selected : all) {
    parent.addCommand(await load(args), { hidden: INTERNAL_COMMANDS.includes(commandName) })
  }
  return parent
}
