import { Command } from 'commander'

/** What main.ts does before it runs a command. */
interface CommandTraits {
  /**
   * When the command stops being root; see src/lib/privileges.ts.
   * - A function drops privileges before the action, given the flags.
   * - `for-target`: before the action, which receives the result of `resolveTarget` as the flag `target`.
   * - `in-action`: the command does so itself, because it must first select a member or read one of root's files.
   * - `never`: the command manages services, or trusts no other user's state.
   */
  readonly dropPrivileges: ((flags: { readonly dataDir: string }) => void) | 'for-target' | 'in-action' | 'never'
  /** Redacts the tokens on stdout, for a command that reports there. Others print data, such as a new token. */
  readonly redactsStdout?: true
  /** Leaves --config and --k0s to the command, which merges them with the options of an installed node. */
  readonly resolvesOptions?: true
  /** Leaves it to the command to notice that the node's volume is a copy, with the credentials of another member. */
  readonly checksVolume?: true
}

/** A command with an action. It must declare when it drops root, so that none keeps root by mistake. */
export class ActionCommand extends Command {
  readonly traits: CommandTraits

  constructor (name: string, traits: CommandTraits) {
    super(name)
    this.traits = traits
  }
}
