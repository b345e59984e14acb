/** Shell completion. The shell's script calls `lockkeeper complete`, so it never has to be generated again. */
import { RootCommand, ShellCompDirective } from '@bomb.sh/tab'
import type { Command as TabCommand, Complete } from '@bomb.sh/tab'
import { Argument } from 'commander'
import type { Command } from 'commander'
import { ActionCommand } from '../command.ts'

const TRAITS = { dropPrivileges: 'never', checksVolume: true } as const
/** Tells the shell to complete a file name. */
const PATH_DIRECTIVE = `:${ShellCompDirective.ShellCompDirectiveDefault}`
const PATH_PLACEHOLDER = /[<[](?:file|dir)[>\]]$/

/**
 * The script of @bomb.sh/tab 0.0.23 passes the command line to `eval`, so a Tab after `> FILE` would empty that file.
 * It also completes no paths, and needs the package bash-completion.
 */
const BASH_SCRIPT = `# bash completion for lockkeeper
_lockkeeper () {
  local line
  COMPREPLY=()
  while IFS= read -r line; do
    case $line in
      ${PATH_DIRECTIVE}) compopt -o default ;;
      :*) ;;
      *) COMPREPLY+=("\${line%%$'\\t'*}") ;;
    esac
  done < <(lockkeeper complete -- "\${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
}
complete -F _lockkeeper lockkeeper
`

/** Creates the `lockkeeper completion` command. */
export function completionCommand (): Command {
  return new ActionCommand('completion', TRAITS)
    .summary('print a script for tab completion in bash, zsh or fish')
    .description('Prints a script with which a shell completes commands, options and paths. ' +
      '`lockkeeper` must be on the PATH.')
    .addArgument(new Argument('<shell>', 'the shell').choices(['bash', 'zsh', 'fish']))
    .addHelpText('after', `
Add the line for your shell to its startup file:
  ~/.bashrc                    source <(lockkeeper completion bash)
  ~/.zshrc, after compinit     source <(lockkeeper completion zsh)
  ~/.config/fish/config.fish   lockkeeper completion fish | source
`)
    .action((shell: string) => {
      if (shell === 'bash') process.stdout.write(BASH_SCRIPT)
      else new RootCommand().setup('lockkeeper', 'lockkeeper', shell)
    })
}

/**
 * Creates the command that the scripts run. It prints the candidates for its last argument, in cobra's protocol.
 * @param loadProgram returns the program with the commands that some arguments select
 */
export function completeCommand (loadProgram: (args: readonly string[]) => Promise<Command>): Command {
  return new ActionCommand('complete', TRAITS)
    .summary('list the completions of a command line')
    .argument('[words...]', 'the words up to the cursor')
    .action(async (args: readonly string[]) => {
      // bash splits --NAME=VALUE into three words.
      const before = args.slice(0, -1).filter(word => word !== '=')
      const current = (args.at(-1) ?? '').replace(/^=$/, '')
      const program = await loadProgram(before)
      if (expectsPath(program, before, current)) console.log(PATH_DIRECTIVE)
      else describeProgram(program).parse([...before, current])
    })
}

/** Reports whether the word at the cursor is a path. The library completes none. */
function expectsPath (program: Command, before: readonly string[], current: string): boolean {
  const previous = before.at(-1) ?? ''
  const isRedirection = /[<>]$/.test(previous)
  const isEtcdFlag = before.includes('--')
  if (isRedirection || isEtcdFlag) return true
  let command = program
  for (const word of before) command = command.commands.find(each => each.name() === word) ?? command
  const flag = /^(--[^=]+)=/.exec(current)?.[1] ?? previous
  const option = command.options.find(({ long, required, optional }) => long === flag && (required || optional))
  if (current.startsWith('-') && flag === previous) return false
  if (option !== undefined) return PATH_PLACEHOLDER.test(option.flags)
  return command.registeredArguments.some(argument => argument.name() === 'file')
}

/** Describes the visible commands to the library. Its adapter for commander would show whole paragraphs. */
function describeProgram (program: Command): RootCommand {
  const root = new RootCommand()
  root.optionLookupMode = 'local'
  function describe (command: Command, target: TabCommand): void {
    const help = command.createHelp()
    for (const option of help.visibleOptions(command)) {
      const alias = option.short?.slice(1)
      const takesValue = option.required || option.optional
      if (takesValue) target.option(option.name(), option.description, offer(option.argChoices), alias)
      else target.option(option.name(), option.description, alias)
    }
    for (const argument of command.registeredArguments) target.argument(argument.name(), offer(argument.argChoices))
    for (const child of help.visibleCommands(command)) {
      describe(child, root.command(`${target.value} ${child.name()}`.trim(), help.subcommandDescription(child)))
    }
  }
  describe(program, root)
  return root
}

function offer (choices: readonly string[] = []): (complete: Complete) => void {
  return complete => { for (const choice of choices) complete(choice, '') }
}
