// @ts-check
/** The status page client. Streams server-rendered HTML and swaps it into the matching sections. */

/** The server sends a keep-alive every 10 s. */
const IDLE_TIMEOUT_MS = 25_000
const RECONNECT_DELAY_MS = 2_000

/** @param {string} id */
const getElement = id => /** @type {HTMLElement} */ (document.getElementById(id))
const [cluster, login, connection] = ['cluster', 'login', 'connection'].map(getElement)
const input = /** @type {HTMLInputElement} */ (getElement('token'))

// The token arrives in the URL fragment, which is never sent to a server. Remove it from the address bar right away.
let token = location.hash.slice(1) || (sessionStorage.getItem('token') ?? '')
if (location.hash !== '') history.replaceState(null, '', location.pathname)

/** Server time minus browser time. */
let clockOffsetMs = 0

const waitBeforeReconnect = () => new Promise(resolve => setTimeout(resolve, RECONNECT_DELAY_MS))

/** @param {string} text */
function setConnectionStatus (text) {
  if (connection.textContent !== text) connection.textContent = text
}

/**
 * Applies updates from the server until the stream ends.
 * @param {string} bearer
 */
async function streamUpdates (bearer) {
  const controller = new AbortController()
  let idleTimer = setTimeout(() => controller.abort(), IDLE_TIMEOUT_MS)
  try {
    const headers = { authorization: `Bearer ${bearer}`, accept: 'text/event-stream, application/problem+json' }
    const response = await fetch('/page', { headers, signal: controller.signal, cache: 'no-store' })
    if (response.status === 401 || response.status === 403) {
      const { detail } = await response.json()
      await promptForToken(detail)
      return
    }
    if (!response.ok || response.body === null) {
      // An error response from a proxy may not be JSON.
      const { detail = `The server returned ${response.status}` } = await response.json().catch(() => ({}))
      setConnectionStatus(`${detail}. Reconnecting…`)
      await waitBeforeReconnect()
      return
    }
    clockOffsetMs = Date.parse(response.headers.get('date') ?? '') - Date.now() || 0
    sessionStorage.setItem('token', bearer)
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
    let buffered = ''
    for (;;) {
      const { done, value } = await reader.read()
      if (done) return
      clearTimeout(idleTimer)
      idleTimer = setTimeout(() => controller.abort(), IDLE_TIMEOUT_MS)
      const events = (buffered + value).split('\n\n')
      buffered = events.pop() ?? ''
      for (const event of events) applyEvent(event)
      cluster.hidden = false
      setConnectionStatus('Live')
    }
  } finally {
    clearTimeout(idleTimer)
  }
}

/** @param {string} event */
function applyEvent (event) {
  const [, name, data] = /^event: (\w+)\ndata: (.*)$/s.exec(event) ?? []
  if (name === undefined || data === undefined) return
  getElement(name).innerHTML = JSON.parse(data)
  updateTimes()
}

function updateTimes () {
  const now = Date.now() + clockOffsetMs
  for (const time of document.querySelectorAll('time')) {
    const elapsed = formatDuration(Math.max(0, now - Date.parse(time.dateTime)))
    const text = 'ago' in time.dataset ? `${elapsed.replace(/ min .*/, ' min')} ago` : elapsed
    if (time.textContent !== text) time.textContent = text
  }
}

/** @param {number} ms */
function formatDuration (ms) {
  const seconds = Math.floor(ms / 1_000)
  if (seconds < 60) return `${seconds} s`
  if (seconds < 3_600) return `${Math.floor(seconds / 60)} min ${seconds % 60} s`
  return seconds < 86_400 ? `${Math.floor(seconds / 3_600)} h` : `${Math.floor(seconds / 86_400)} d`
}

/** @param {string} errorMessage */
async function promptForToken (errorMessage) {
  sessionStorage.removeItem('token')
  getElement('login-error').textContent = errorMessage
  setConnectionStatus('')
  cluster.hidden = true
  login.hidden = false
  input.focus()
  await new Promise(resolve => {
    login.addEventListener('submit', event => {
      event.preventDefault()
      resolve(undefined)
    }, { once: true })
  })
  token = input.value.trim()
  input.value = ''
  login.hidden = true
}

setInterval(updateTimes, 1_000)
// Opening a new sign-in link in this tab changes only the fragment, which does not reload the page.
addEventListener('hashchange', () => location.reload())
if (token === '') await promptForToken('')
for (;;) {
  try {
    await streamUpdates(token)
  } catch {
    // Network errors and idle timeouts are expected while the server restarts.
    setConnectionStatus('Cannot reach the server. Reconnecting…')
    await waitBeforeReconnect()
  }
}
