/** The static part of the status page: one document with an inline stylesheet and script, and no cluster data. */
import { createHash } from 'node:crypto'
import { html } from 'ghtml'
import { VERSION } from '../../lib/version.ts'
import { SCRIPT, STYLE } from './assets.ts'

const NO_SCRIPT_HINT = 'This page requires JavaScript. Alternatively, run <code>lockkeeper status</code> on a server.'
const TOKEN_HINT = 'Run <code>lockkeeper status --open</code> on a server to get a sign-in link, ' +
  'or enter a viewer token below.'
const TOKEN_INPUT = '<input id="token" type="password" autocomplete="off" spellcheck="false" required>'

export const PAGE_HTML = html`<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Lockkeeper</title>
<link rel="icon" href="data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'%3E%3Cpath d='M3 2v12M13 2v12M3 5l5 3 5-3M3 11l5-3 5 3' fill='none' stroke='%230a7d5c' stroke-width='2'/%3E%3C/svg%3E">
<style>!${STYLE}</style>
</head>
<body>
<header>
  <h1>Lockkeeper</h1>
  <p id="connection" role="status"></p>
</header>
<noscript><p>!${NO_SCRIPT_HINT}</p></noscript>
<main>
<form id="login" hidden>
  <h2>Token required</h2>
  <p id="login-error"></p>
  <p>!${TOKEN_HINT}</p>
  <label for="token">Token</label> !${TOKEN_INPUT} <button>Sign in</button>
</form>
<div id="cluster" hidden>
  <section aria-label="Summary" id="summary" role="status"></section>
  <section aria-labelledby="h-members"><h2 id="h-members">Members</h2><div id="members"></div></section>
  <section aria-labelledby="h-admission"><h2 id="h-admission">Admission</h2><div id="admission"></div></section>
  <section aria-labelledby="h-joins"><h2 id="h-joins">Recent joins</h2><div id="joins"></div></section>
  <section aria-labelledby="h-servers"><h2 id="h-servers">Servers</h2><div id="servers"></div></section>
</div>
</main>
<footer><p>Lockkeeper ${VERSION}</p></footer>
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

function cspHash (text: string): string {
  return `sha256-${createHash('sha256').update(text).digest('base64')}`
}
