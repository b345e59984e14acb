/** Shows a history as text and as a picture. Times are relative to the first call of a client. */
import { listSpans } from './history.ts'
import type { Event, History } from './history.ts'

/** These lines remain in history.json. */
const INSTALLER_STEP = /\n\[(preflight|plan|apply|verify|rollback)\] .*/g
const CLUSTER_COLORS = ['#2f855a', '#2b6cb0', '#6b46c1', '#2c7a7b', '#975a16']
const FAULT_COLOR = '#c53030'
const [WIDTH, LEFT, RIGHT, TOP, LANE_HEIGHT] = [1_200, 60, 70, 44, 58]
/** Shows outages that are too short to matter to the rules. */
const DRAWN_PAUSE_MS = 2_000

/** Lists the events, and the moments at which a host began or ceased to serve. */
export function formatTimeline ({ operations, events }: History): string {
  const originMs = operations[0]?.startMs ?? 0
  const lastMs = operations.at(-1)?.startMs ?? 0
  const entries = [
    ...events.map(event => ({ atMs: event.startMs, text: formatEvent(event).replace(INSTALLER_STEP, '') })),
    ...listSpans(operations).flatMap(({ host, clusterId, startMs, endMs }) => [
      { atMs: startMs, text: `${host} serves cluster ${clusterId}` },
      ...lastMs - endMs < DRAWN_PAUSE_MS ? [] : [{ atMs: endMs, text: `${host} stops serving` }]
    ])
  ]
  return entries.sort((a, b) => a.atMs - b.atMs)
    .map(({ atMs, text }) => `${formatTime(atMs - originMs)}  ${text.replaceAll('\n', '\n           | ')}\n`).join('')
}

/** Describes an event. The first line is a summary. */
export function formatEvent ({ type, name, hosts, detail, startMs, endMs }: Event): string {
  const place = hosts.length === 0 ? '' : ` on ${hosts.join(', ')} for ${((endMs - startMs) / 1_000).toFixed(1)} s`
  return `${type.toUpperCase()} ${name}${place}${detail === '' ? '' : ': '}${detail}`
}

function formatTime (ms: number): string {
  return new Date(Math.max(0, ms)).toISOString().slice(14, 21)
}

/** Draws one lane per host as SVG: when it served which cluster, with its faults above and its commands below. */
export function drawTimeline ({ operations, events }: History, hosts: readonly string[]): string {
  const originMs = operations[0]?.startMs ?? 0
  const durationMs = (operations.at(-1)?.endMs ?? 0) - originMs
  const x = (atMs: number): number => Math.round(LEFT + (WIDTH - LEFT - RIGHT) * (atMs - originMs) / durationMs)
  const bar = (startMs: number, endMs: number, y: number, height: number, fill: string): string =>
    `<rect x="${x(startMs)}" y="${y}" width="${Math.max(2, x(endMs) - x(startMs))}" height="${height}" fill="${fill}"/>`
  const label = (left: number, y: number, text: string, fill = '#1a202c'): string =>
    `<text x="${left}" y="${y}" fill="${fill}">${text}</text>`
  const spans = listSpans(operations, DRAWN_PAUSE_MS)
  const clusterIds = [...new Set(spans.map(({ clusterId }) => clusterId))]
  const height = TOP + hosts.length * LANE_HEIGHT + 16
  const shapes = [label(LEFT, 18, 'Bars: the host serves clients, in one color per cluster ID. ' +
    'Above: faults. Below: operator commands, and remedies from doctor.')]
  for (const [index, host] of hosts.entries()) {
    const y = TOP + index * LANE_HEIGHT + 14
    shapes.push(label(8, y + 12, host), bar(originMs, originMs + durationMs, y, 16, '#e2e8f0'))
    for (const { clusterId, startMs, endMs } of spans.filter(span => span.host === host)) {
      shapes.push(bar(startMs, endMs, y, 16, CLUSTER_COLORS[clusterIds.indexOf(clusterId) % CLUSTER_COLORS.length]!))
    }
    const labelEnds = { fault: 0, command: 0 }
    for (const { type, name, startMs, endMs } of events.filter(({ hosts }) => hosts.includes(host))) {
      const [row, barY, textY, color] = type === 'fault'
        ? ['fault', y - 5, y - 8, FAULT_COLOR] as const
        : ['command', y + 18, y + 32, '#4a5568'] as const
      shapes.push(bar(startMs, endMs, barY, 3, color))
      if (x(startMs) < labelEnds[row]) continue
      const text = name.replace(/[A-Z]/g, letter => ` ${letter.toLowerCase()}`)
      shapes.push(label(x(startMs), textY, text, color))
      labelEnds[row] = x(startMs) + 6.5 * text.length
    }
  }
  for (let minute = 0; minute * 60_000 < durationMs; minute++) {
    shapes.push(label(x(originMs + minute * 60_000), height - 8, `${minute} min`, '#718096'))
  }
  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${height}" font-family="sans-serif" ` +
    `font-size="11">\n<rect width="100%" height="100%" fill="#fff"/>\n${shapes.join('\n')}\n</svg>\n`
}
