/** Formats rows as aligned columns in the style of `kubectl get`. The first row is the header. */
export function formatColumns (rows: ReadonlyArray<readonly string[]>): string {
  const widths = rows[0]?.map((_, column) => Math.max(...rows.map(row => row[column]?.length ?? 0))) ?? []
  const lines = rows.map(row => row.map((cell, column) => cell.padEnd(widths[column] ?? 0)).join('   ').trimEnd())
  return lines.map(line => `${line}\n`).join('')
}
