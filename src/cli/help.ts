/** Arranges the options in `--help`. */
import { Help, Option } from 'commander'
import type { Command, HelpConfiguration } from 'commander'
import { COMMON_HEADING, OPTION_GROUPS } from '../config/option-groups.ts'

/** Lists the options in their groups. It does no work until a help is printed. */
export const GROUPED_HELP: HelpConfiguration = {
  groupItems<Item extends Command | Option> (
    this: Help, all: Item[], visible: Item[], getHeading: (item: Item) => string
  ): Map<string, Item[]> {
    if (visible.every(item => item instanceof Option)) return groupOptions(visible, getHeading)
    return Help.prototype.groupItems.call(this, all, visible, getHeading as never) as Map<string, Item[]>
  }
}

/** @param getHeading returns the heading that a command has chosen, as for the cluster settings, or the common one */
function groupOptions<Item extends Command | Option> (
  options: readonly Item[], getHeading: (option: Item) => string
): Map<string, Item[]> {
  const groups = new Map<string, Item[]>()
  for (const [heading, names] of Object.entries(OPTION_GROUPS)) {
    const members = names.flatMap(name => options.filter(option => option.name() === name))
    if (heading === COMMON_HEADING || members.length > 1) groups.set(heading, members)
  }
  const grouped = [...groups.values()].flat()
  for (const option of options.filter(each => !grouped.includes(each))) {
    const heading = getHeading(option)
    groups.set(heading, [...groups.get(heading) ?? [], option])
  }
  return groups
}
