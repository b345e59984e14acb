/** The static part of the status page: one document with an inline stylesheet and script, and no cluster data. */
import { createHash } from 'node:crypto'
import { html } from 'ghtml'
import { VERSION } from '../../lib/version.ts'
import { SCRIPT, STYLE } from './assets.ts'
import { ALARM_HEADLINE, renderAdvice, renderBanner, UNKNOWN_HEADLINE } from './banner.ts'

const NO_SCRIPT_HINT = 'This page requires JavaScript. Alternatively, run <code>lockkeeper status</code> on a server.'
const TOKEN_HINT = 'On a server, run `lockkeeper status --open` for a sign-in link, or ' +
  '`lockkeeper token create --role viewer --format bearer` for a token. Both need quorum.'
const UNKNOWN_HINT = 'The cluster may still be serving. Run `lockkeeper status` on a node: it needs no token and no ' +
  'server. This page keeps trying.'
/** A script cannot tell a dead server from a certificate that the browser has not accepted. A reload asks again. */
const CERTIFICATE_HINT = 'If the server is running, its certificate may have changed, as in a rotation of the CAs. ' +
  'Run `lockkeeper status --open` there for its fingerprint and a new link, then reload this page.'
const NO_QUORUM_HINT = 'Run `lockkeeper status` on a node to see which members are down: it works without quorum. ' +
  'No new token can be created until a majority of the voters is back, but an existing one may still work.'
const ALARM_HINT = 'Run `lockkeeper status` on a node for the next step. No new token can be created until the ' +
  'alarm is cleared, but an existing one may still work.'
const TOKEN_INPUT = '<input id="token" type="password" autocomplete="off" spellcheck="false" required>'

/** The banners that the browser shows while it has no event stream. It adds the cause as the subtitle. */
const BANNERS = Object.entries({
  'connecting': renderBanner('neutral', 'Connecting', ''),
  'signed-out': renderBanner('neutral', 'Signed out', 'Sign in to see the members and the queue.'),
  'unknown': renderBanner('unknown', UNKNOWN_HEADLINE, '') + renderHints(UNKNOWN_HINT),
  'no-response': renderBanner('unknown', UNKNOWN_HEADLINE, '') + renderHints(UNKNOWN_HINT, CERTIFICATE_HINT),
  'alarm': renderBanner('critical', ALARM_HEADLINE, '') + renderHints(ALARM_HINT),
  'no-quorum': renderBanner('critical', 'No quorum', '') + renderHints(NO_QUORUM_HINT)
}).map(([name, content]) => html`<template id="banner-${name}">!${content}</template>`)

/** Admission comes first, because it is short and a phone shows one column. */
const CARDS = Object.entries({ admission: 'Admission', members: 'Members', history: 'History', servers: 'Servers' })
  .map(([id, title]) => html`<section aria-labelledby="${id}-title">
  <div class="card-header"><h2 id="${id}-title">${title}</h2><p id="${id}-age" class="age"></p></div>
  <div id="${id}"></div>
</section>`)

export const PAGE_HTML = html`<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Lockkeeper</title>
<link rel="icon" href="data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'%3E%3Cpath d='M3 2v12M13 2v12M3 5l5 3 5-3M3 11l5-3 5 3' fill='none' stroke='%232a78b8' stroke-width='2'/%3E%3C/svg%3E">
<style>!${STYLE}</style>
</head>
<body>
<header>
  <h1>Lockkeeper</h1>
  <p id="connection"></p>
</header>
<noscript><p>!${NO_SCRIPT_HINT}</p></noscript>
<main>
<section aria-label="Summary" id="summary"></section>
<p id="notice" role="alert"></p>
<form id="login" hidden>
  <h2>Sign in</h2>
  <p>!${renderAdvice(TOKEN_HINT)}</p>
  <label for="token">Sign-in link or token</label> !${TOKEN_INPUT} <button>Sign in</button>
</form>
<div id="cluster" hidden>!${CARDS}</div>
</main>
<footer><p>Lockkeeper ${VERSION} · <a href="/docs">API reference</a></p></footer>
!${BANNERS}
<script type="module">!${SCRIPT}</script>
</body>
</html>
`

/** Allows only the inline stylesheet and script, and only same-origin requests. */
export const PAGE_CSP = [
  "default-src 'none'",
  "connect-src 'self'",
  'img-src data:',
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  `style-src '${cspHash(STYLE)}'`,
  `script-src '${cspHash(SCRIPT)}'`
].join('; ')

function renderHints (...hints: readonly string[]): string {
  const paragraphs = hints.map(hint => html`<p>!${renderAdvice(hint)}</p>`)
  return html`<ul class="findings"><li class="error">!${paragraphs}</li></ul>`
}

function cspHash (text: string): string {
  return `sha256-${createHash('sha256').update(text).digest('base64')}`
}
