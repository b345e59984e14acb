/** Text in columns, for a terminal 80 characters wide. */
const WIDTH = 80
const GAP = 2

/** The first column is as wide as its longest text. The others share the rest, and wrap. */
export function formatWrappedTable (rows: ReadonlyArray<readonly string[]>): string {
  const first = Math.max(...rows.map(([label = '']) => label.length))
  const others = Math.max(...rows.map(row => row.length)) - 1
  const rest = Math.floor((WIDTH - first) / others) - GAP
  return rows.map(([label = '', ...texts]) => {
    const cells = [[label], ...texts.map(text => wrap(text, rest))]
    const height = Math.max(...cells.map(cell => cell.length))
    const lines = Array.from({ length: height }, (_, at) =>
      cells.map((cell, column) => (cell[at] ?? '').padEnd((column === 0 ? first : rest) + GAP)).join('').trimEnd())
    return `${lines.join('\n')}\n`
  }).join('')
}

/** Breaks lines between words, and cuts words that are too long. */
function wrap (text: string, width: number): readonly string[] {
  return text.match(new RegExp(`\\S.{0,${width - 1}}(?=\\s|$)|\\S{${width}}`, 'g')) ?? []
}
