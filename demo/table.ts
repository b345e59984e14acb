const TABLE_WIDTH = 80
const COLUMN_GAP = 2

/**
 * Formats a table for an 80-column terminal. The first column fits the longest label. The other columns share the
 * remaining width equally and wrap their text.
 */
export function formatWrappedTable (rows: ReadonlyArray<readonly string[]>): string {
  const labelWidth = Math.max(...rows.map(([label = '']) => label.length))
  const valueColumns = Math.max(...rows.map(row => row.length)) - 1
  const valueWidth = Math.floor((TABLE_WIDTH - labelWidth) / valueColumns) - COLUMN_GAP
  const pad = (text: string, column: number): string =>
    text.padEnd((column === 0 ? labelWidth : valueWidth) + COLUMN_GAP)
  return rows.map(([label = '', ...values]) => {
    const cells = [[label], ...values.map(value => wrap(value, valueWidth))]
    const height = Math.max(...cells.map(cell => cell.length))
    const lines = Array.from({ length: height }, (_, line) =>
      cells.map((cell, column) => pad(cell[line] ?? '', column)).join('').trimEnd())
    return `${lines.join('\n')}\n`
  }).join('')
}

/** Wraps text at word boundaries, and splits words that are longer than `width`. */
function wrap (text: string, width: number): readonly string[] {
  return text.match(new RegExp(`\\S.{0,${width - 1}}(?=\\s|$)|\\S{${width}}`, 'g')) ?? []
}
