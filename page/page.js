// @ts-check
/**
 * The status page client. It streams server-rendered HTML, and derives everything that it shows from one state:
 * - live: a server has just confirmed the members.
 * - stale: it has not. The cluster's status is unknown, and old data is greyed out and labeled with its age.
 * - signed-out: no server has accepted a token. Only what /readyz tells anyone is shown.
 */

/** The server sends a heartbeat twice a second. */
const MAX_SILENCE_MS = 4_000
/** During an outage, the server takes up to 5 s to look up a token. */
const CONNECT_TIMEOUT_MS = 8_000
const RETRY_DELAY_MS = 1_000
const READINESS_INTERVAL_MS = 2_000
const TICK_MS = 500
/** How long a signed-in tab shows a notice. */
const NOTICE_MS = 15_000

const SECTION_IDS = ['admission', 'members', 'history', 'servers']
const TOKEN_PATTERN = /(?<![a-z0-9])[a-z0-9]{6}\.[a-z0-9]{16}(?![a-z0-9])/
const NO_RESPONSE = 'The server does not respond.'

/** @typedef {{ monotonicMs: number, wallMs: number }} Instant */
/** @typedef {{ nowMs: number, viewAgeMs: number, current: string[] }} Heartbeat See routes/page.ts. */
/** @typedef {Heartbeat & { receivedAt: Instant }} ReceivedHeartbeat */
/** @typedef {'token' | 'candidate'} TokenKey */

/** @param {string} id */
const getElement = id => /** @type {HTMLElement} */ (document.getElementById(id))
const input = /** @type {HTMLInputElement} */ (getElement('token'))

/** A candidate replaces the token only once a server accepts it, because no token can be created in an outage. */
const tokens = { token: loadToken('token'), candidate: loadToken('candidate') }
/** @type {Map<string, { html: string, heartbeat: ReceivedHeartbeat }>} Each section, and when it was last current. */
const sections = new Map()
/** @type {ReceivedHeartbeat | undefined} */
let heartbeat
/** Why the page has no event stream. Empty while it has one, and during the first attempt. */
let failure = ''
/** @type {{ template: string, cause: string } | undefined} What /readyz reports, unless all is well. */
let outage
/** What became of the last token or link. */
let notice = { text: '', at: now() }
/** The form stays open until a server accepts a token. */
let isFormOpen = false
/** Aborts the current request or delay. */
let attempt = new AbortController()

// Time

/** @returns {Instant} */
function now () {
  return { monotonicMs: performance.now(), wallMs: Date.now() }
}

/**
 * Uses both clocks, because the monotonic one may stop while the computer sleeps, and the wall clock may be set back.
 * @param {Instant} instant
 */
function elapsedSince ({ monotonicMs, wallMs }) {
  return Math.max(performance.now() - monotonicMs, Date.now() - wallMs)
}

/**
 * @param {number} ms
 * @param {AbortSignal} [signal] ends the delay early
 */
async function sleep (ms, signal) {
  if (signal?.aborted) return
  await new Promise(resolve => {
    setTimeout(resolve, ms)
    signal?.addEventListener('abort', resolve)
  })
}

/** @param {number} ms */
function formatDuration (ms) {
  const seconds = Math.floor(Math.max(0, ms) / 1_000)
  if (seconds < 60) return `${seconds} s`
  if (seconds < 3_600) return `${Math.floor(seconds / 60)} min ${seconds % 60} s`
  return seconds < 86_400 ? `${Math.floor(seconds / 3_600)} h` : `${Math.floor(seconds / 86_400)} d`
}

/** @param {number} ms */
function formatAgo (ms) {
  return `${formatDuration(ms).replace(/ min .*/, ' min')} ago`
}

// Rendering

function isConnected () {
  return heartbeat !== undefined && failure === '' && elapsedSince(heartbeat.receivedAt) <= MAX_SILENCE_MS
}

/** @param {string} id */
function isCurrent (id) {
  return isConnected() && heartbeat?.current.includes(id) === true
}

function getState () {
  if (isFormOpen) return 'signed-out'
  return isCurrent('members') ? 'live' : 'stale'
}

function render () {
  const state = getState()
  document.body.dataset['state'] = state
  patchChildren(getElement('summary'), buildSummary())
  const banner = /** @type {HTMLElement} */ (document.querySelector('#summary .banner'))
  document.title = `${banner.dataset['title']} · Lockkeeper`
  setText(getElement('connection'), { 'live': 'Live', 'stale': 'Not live', 'signed-out': 'Signed out' }[state])
  setText(getElement('notice'), isFormOpen || elapsedSince(notice.at) < NOTICE_MS ? notice.text : '')
  for (const id of SECTION_IDS) renderSection(id)
  getElement('cluster').hidden = !SECTION_IDS.some(id => sections.has(id))
  const login = getElement('login')
  if (login.hidden !== isFormOpen) return
  login.hidden = !isFormOpen
  if (isFormOpen) input.focus({ preventScroll: true })
}

/** Returns the server's summary while that is current, and otherwise one of the page's own. */
function buildSummary () {
  if (isConnected()) return parseHtml(sections.get('summary')?.html ?? '')
  if (outage !== undefined) return fillTemplate(outage.template, outage.cause)
  if (isFormOpen) return fillTemplate('signed-out')
  return heartbeat === undefined ? fillTemplate('connecting') : fillTemplate('unknown', failure || NO_RESPONSE)
}

/** @param {string} id */
function renderSection (id) {
  const section = sections.get(id)
  const card = /** @type {HTMLElement} */ (getElement(id).parentElement)
  const isStale = !isCurrent(id)
  card.classList.toggle('stale', isStale)
  if (section === undefined) {
    setText(getElement(`${id}-age`), '')
    patchChildren(getElement(id), parseHtml('<p>Unknown until etcd confirms its quorum.</p>'))
    return
  }
  const { nowMs, viewAgeMs, receivedAt } = section.heartbeat
  const sinceMs = elapsedSince(receivedAt)
  setText(getElement(`${id}-age`), isStale ? `Last known state, ${formatAgo(viewAgeMs + sinceMs)}` : '')
  const content = parseHtml(section.html)
  // Timers follow the server's clock, so they stop with its heartbeats, and the browser's clock may be wrong.
  for (const time of content.querySelectorAll('time')) {
    const elapsedMs = nowMs - Date.parse(time.dateTime)
    time.textContent = 'ago' in time.dataset ? formatAgo(elapsedMs + sinceMs) : formatDuration(elapsedMs)
  }
  patchChildren(getElement(id), content)
}

/** @param {string} html */
function parseHtml (html) {
  const template = document.createElement('template')
  template.innerHTML = html
  return template.content
}

/** @param {string} name */
function fillTemplate (name, cause = '') {
  const content = parseHtml(getElement(`banner-${name}`).innerHTML)
  content.querySelector('.subtitle')?.prepend(cause)
  return content
}

/**
 * @param {Node} node
 * @param {string} text
 */
function setText (node, text) {
  if (node.textContent !== text) node.textContent = text
}

/**
 * Changes only the nodes that differ, so that a selected command survives the countdown next to it.
 * @param {Node} target
 * @param {Node} source
 */
function patchChildren (target, source) {
  const wanted = [...source.childNodes]
  for (const extra of [...target.childNodes].slice(wanted.length)) extra.remove()
  for (const [index, node] of wanted.entries()) {
    const existing = target.childNodes[index]
    if (existing === undefined) target.appendChild(node)
    else if (existing.nodeName !== node.nodeName) existing.replaceWith(node)
    else if (existing instanceof Element && node instanceof Element) patchElement(existing, node)
    else setText(existing, node.textContent ?? '')
  }
}

/**
 * @param {Element} target
 * @param {Element} source
 */
function patchElement (target, source) {
  if (target.isEqualNode(source)) return
  for (const name of target.getAttributeNames()) if (!source.hasAttribute(name)) target.removeAttribute(name)
  for (const { name, value } of source.attributes) target.setAttribute(name, value)
  patchChildren(target, source)
}

// Tokens

/** @param {string} text */
function setNotice (text) {
  notice = { text, at: now() }
}

/** @param {TokenKey} tokenKey */
function loadToken (tokenKey) {
  try {
    return findToken(sessionStorage.getItem(tokenKey) ?? '') ?? ''
  } catch {
    return '' // The browser blocks storage.
  }
}

/**
 * @param {TokenKey} tokenKey
 * @param {string} token empty to forget it
 */
function storeToken (tokenKey, token) {
  tokens[tokenKey] = token
  try {
    sessionStorage.setItem(tokenKey, token)
  } catch {
    // The browser blocks storage, so the token lasts until the next reload.
  }
}

/**
 * Finds the token in a link or in pasted text, which may have gained quotes or invisible characters on its way.
 * @param {string} text
 */
function findToken (text) {
  // In a URL, those characters are percent-encoded. No character of a token is.
  const cleaned = text.slice(text.indexOf('#') + 1).replace(/\p{Cf}|%[0-9a-f]{2}/giu, '')
  return TOKEN_PATTERN.exec(cleaned)?.[0]
}

/**
 * @param {string} text
 * @param {string} errorMessage the notice if `text` has no token
 */
function signIn (text, errorMessage) {
  const token = findToken(text)
  setNotice(token === undefined ? errorMessage : '')
  if (token !== undefined) {
    storeToken('candidate', token)
    attempt.abort()
  }
}

/** A link has its token in the URL fragment, which is never sent to a server. It must not stay in the address bar. */
function consumeLink () {
  const fragment = location.hash.slice(1)
  if (fragment === '' || document.getElementById(fragment) !== null) return
  history.replaceState(null, '', location.pathname)
  signIn(fragment, 'The link has no complete token, and was ignored.')
}

/**
 * Forgets a token that the server has refused. Without a token, the page also forgets the cluster.
 * @param {TokenKey} tokenKey
 * @param {number} status
 */
function rejectToken (tokenKey, status) {
  const problem = status === 403 ? 'is not a viewer or admin token' : 'is invalid, expired or revoked'
  const isStillSignedIn = tokenKey === 'candidate' && tokens.token !== ''
  setNotice(isStillSignedIn ? `The new token ${problem}, so this tab keeps its old one.` : `The token ${problem}.`)
  storeToken(tokenKey, '')
  if (tokenKey === 'candidate') return
  heartbeat = undefined
  sections.clear()
}

// Requests

/**
 * Applies the server's events until its stream ends.
 * @param {TokenKey} tokenKey
 * @returns {Promise<{ wasAccepted: boolean, retryAfterMs?: number }>}
 */
async function follow (tokenKey) {
  const { signal } = attempt
  const token = tokens[tokenKey]
  const request = new AbortController()
  const abort = () => request.abort()
  signal.addEventListener('abort', abort)
  let limit = { since: now(), ms: CONNECT_TIMEOUT_MS }
  let watchdog = setTimeout(abort, limit.ms)
  let wasAccepted = false
  try {
    const headers = { authorization: `Bearer ${token}`, accept: 'text/event-stream, application/problem+json' }
    const response = await fetch('/page', { headers, signal: request.signal, cache: 'no-store' })
    if (!response.ok || response.body === null) {
      await handleRefusal(tokenKey, response)
      const retryAfterSeconds = response.status === 429 ? Number(response.headers.get('retry-after')) : 0
      return { wasAccepted, retryAfterMs: retryAfterSeconds * 1_000 }
    }
    for await (const { updates, beat } of readUpdates(response.body)) {
      // After a sleep, the connection delivers what it has buffered, which may be hours old.
      if (elapsedSince(limit.since) > limit.ms) break
      if (!wasAccepted) acceptToken(tokenKey, token)
      wasAccepted = true
      limit = { since: now(), ms: MAX_SILENCE_MS }
      clearTimeout(watchdog)
      watchdog = setTimeout(abort, limit.ms)
      applyUpdates(updates, { ...beat, receivedAt: limit.since })
    }
    if (!wasAccepted) reportFailure(tokenKey, 'The server sends no status.')
  } catch {
    // Network errors and timeouts are expected in an outage.
    if (!signal.aborted) reportFailure(tokenKey, NO_RESPONSE)
  } finally {
    clearTimeout(watchdog)
    signal.removeEventListener('abort', abort)
    abort()
  }
  return { wasAccepted }
}

/**
 * Yields each heartbeat, with the latest HTML of every section that the stream has sent.
 * @param {ReadableStream<BufferSource>} body
 * @returns {AsyncGenerator<{ updates: ReadonlyMap<string, string>, beat: Heartbeat }>}
 */
async function * readUpdates (body) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader()
  const updates = new Map()
  let buffered = ''
  for (;;) {
    const { done, value } = await reader.read()
    if (done) return
    const events = (buffered + value).split('\n\n')
    buffered = events.pop() ?? ''
    for (const event of events) {
      const [, name, data = 'null'] = /^event: (\S+)\ndata: (.*)$/s.exec(event) ?? []
      if (name === 'page-heartbeat') yield { updates, beat: JSON.parse(data) }
      else updates.set(name, JSON.parse(data))
    }
  }
}

/**
 * @param {ReadonlyMap<string, string>} updates
 * @param {ReceivedHeartbeat} beat
 */
function applyUpdates (updates, beat) {
  heartbeat = beat
  failure = ''
  outage = undefined
  for (const id of beat.current) sections.set(id, { html: updates.get(id) ?? '', heartbeat: beat })
  render()
}

/**
 * @param {TokenKey} tokenKey
 * @param {string} token
 */
function acceptToken (tokenKey, token) {
  if (tokenKey === 'candidate' || isFormOpen) setNotice('')
  if (tokenKey === 'candidate') storeToken('candidate', '')
  storeToken('token', token)
  isFormOpen = false
}

/**
 * @param {TokenKey} tokenKey
 * @param {Response} response
 */
async function handleRefusal (tokenKey, response) {
  // An error from a proxy may have any body, and says nothing about the token.
  const { reason, detail } = await response.json().catch(() => ({}))
  if (attempt.signal.aborted) return
  if (reason === 'Unauthorized' || reason === 'WrongRole') rejectToken(tokenKey, response.status)
  else reportFailure(tokenKey, describeResponse(response, detail))
}

/**
 * @param {Response} response
 * @param {string | undefined} detail
 */
function describeResponse ({ status }, detail) {
  return detail === undefined ? `The server responded with status ${status}.` : `The server reports: ${detail}.`
}

/**
 * Records a failure that a retry with the same token may overcome.
 * @param {TokenKey} tokenKey
 * @param {string} cause
 */
function reportFailure (tokenKey, cause) {
  if (heartbeat === undefined) setNotice(`Still trying to sign in. ${cause}`)
  else if (tokenKey === 'token') failure = cause
}

/** Follows the first token that a server accepts, and starts over whenever the stream ends. */
async function connectForever () {
  for (;;) {
    attempt = new AbortController()
    const startedAt = now()
    let delayMs = RETRY_DELAY_MS
    for (const tokenKey of /** @type {const} */ (['candidate', 'token'])) {
      if (tokens[tokenKey] === '' || attempt.signal.aborted) continue
      const { wasAccepted, retryAfterMs } = await follow(tokenKey)
      delayMs = Math.max(RETRY_DELAY_MS, retryAfterMs || 0)
      if (wasAccepted) break
    }
    if (heartbeat === undefined && !attempt.signal.aborted) isFormOpen = true
    render()
    await sleep(delayMs - elapsedSince(startedAt), attempt.signal)
  }
}

/** @returns {Promise<typeof outage>} */
async function checkReadiness () {
  try {
    const response = await fetch('/readyz', { signal: AbortSignal.timeout(MAX_SILENCE_MS), cache: 'no-store' })
    const detail = /^\[-\]etcd failed: (.*)$/m.exec(await response.text())?.[1]
    const alarm = response.headers.get('lockkeeper-alarm')
    if (alarm !== null && response.ok) return { template: 'alarm', cause: `etcd has an active ${alarm} alarm.` }
    if (response.ok) return undefined
    const template = response.headers.get('lockkeeper-reason') === 'NoQuorum' ? 'no-quorum' : 'unknown'
    return { template, cause: describeResponse(response, detail) }
  } catch {
    return { template: 'no-response', cause: NO_RESPONSE }
  }
}

/** Without an event stream, /readyz is the only source. It needs no token. */
async function pollReadinessForever () {
  for (;;) {
    if (!isConnected()) {
      const result = await checkReadiness()
      outage = isConnected() ? undefined : result
      render()
    }
    await sleep(READINESS_INTERVAL_MS)
  }
}

getElement('login').addEventListener('submit', event => {
  event.preventDefault()
  signIn(input.value, 'That is neither a sign-in link nor a token of the form id.secret.')
  input.value = ''
  render()
})
// Opening a link in this tab changes only the fragment, which does not reload the page.
addEventListener('hashchange', consumeLink)
// A hidden tab's timers run late, and a frozen tab keeps its title for as long as it is frozen.
document.addEventListener('visibilitychange', render)
document.addEventListener('freeze', () => {
  failure = 'The browser has suspended this tab.'
  attempt.abort()
  render()
})
setInterval(render, TICK_MS)

consumeLink()
render()
await Promise.all([connectForever(), pollReadinessForever()])
