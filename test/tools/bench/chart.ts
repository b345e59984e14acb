/** Draws the growth benchmark as an SVG chart of stacked bars. */
import type { GrowthRow } from './growth.ts'

/** The colors are from the Okabe-Ito palette, which is safe for color-blind readers. */
const PHASES = [
  { field: 'waitSeconds', label: 'waiting to be added', color: '#bbbbbb' },
  { field: 'startSeconds', label: 'starting etcd', color: '#0072b2' },
  { field: 'promoteSeconds', label: 'promotion', color: '#e69f00' }
] as const
const WIDTH = 760
const BARS = { left: 200, top: 44, width: 440, height: 18, pitch: 22, groupGap: 14 }
const LEGEND_PITCH = 176

export function drawGrowthChart (rows: readonly GrowthRow[]): string {
  const pixelsPerSecond = BARS.width / Math.max(...rows.map(row => row.totalSeconds.median))
  const shapes = PHASES.flatMap(({ label, color }, index) => {
    const x = BARS.left + index * LEGEND_PITCH
    return [bar(x, 12, BARS.height, color), text(x + BARS.height + 6, 12, label)]
  })
  let y = BARS.top
  for (const [index, row] of rows.entries()) {
    if (row.voters !== rows[index - 1]?.voters) {
      if (index > 0) y += BARS.groupGap
      shapes.push(text(12, y, `1 → ${row.voters}`, 'font-weight="bold"'))
    }
    shapes.push(text(BARS.left - 8, y, row.method, 'text-anchor="end"'))
    let x = BARS.left
    for (const { field, color } of PHASES) {
      shapes.push(bar(x, y, row[field] * pixelsPerSecond, color))
      x += row[field] * pixelsPerSecond
    }
    shapes.push(text(x + 6, y, `${row.totalSeconds.median.toFixed(1)} s (${row.ratio.median.toFixed(2)}×)`))
    y += BARS.pitch
  }
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${y + 8}" font-family="sans-serif" font-size="13">`,
    '<title>Time to grow from one voter, by phase</title>',
    '<rect width="100%" height="100%" fill="white"/>',
    ...shapes,
    '</svg>\n'
  ].join('\n')
}

function bar (x: number, y: number, width: number, color: string): string {
  return `<rect x="${x.toFixed(1)}" y="${y}" width="${width.toFixed(1)}" height="${BARS.height}" fill="${color}"/>`
}

/** Draws text that is vertically centered on the bar whose top is at `y`. */
function text (x: number, y: number, content: string, attributes = ''): string {
  return `<text x="${x.toFixed(1)}" y="${y + BARS.height - 4}" ${attributes}>${content}</text>`
}
