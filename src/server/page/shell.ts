/** The status page without its data: a single document that contains its style and script. */
import { createHash } from 'node:crypto'
import { html } from 'ghtml'
import { VERSION } from '../../lib/version.ts'
import { SCRIPT, STYLE } from './assets.ts'

const NO_SCRIPT_HINT = "This page needs JavaScript. On a server's host, <code>lockkeeper status</code> shows the same."
const TOKEN_HINT = 'On a server\'s host, run <code>lockkeeper status --open</code>: ' +
  'it prints a link that contains a token. Or enter a viewer\'s token:'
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
  <h2>A token is needed</h2>
  <p id="refusal"></p>
  <p>!${TOKEN_HINT}</p>
  <label for="token">Token</label> !${TOKEN_INPUT} <button>Show the cluster</button>
</form>
<div id="cluster" hidden>
  <section aria-label="State" id="state" role="status"></section>
  <section aria-labelledby="h-members"><h2 id="h-members">Members</h2><div id="members"></div></section>
  <section aria-labelledby="h-gate"><h2 id="h-gate">Joining now</h2><div id="gate"></div></section>
  <section aria-labelledby="h-joins"><h2 id="h-joins">Last joins</h2><div id="joins"></div></section>
  <section aria-labelledby="h-servers"><h2 id="h-servers">Servers</h2><div id="servers"></div></section>
</div>
</main>
<footer><p>Lockkeeper ${VERSION}</p></footer>
<script type="module">!${SCRIPT}</script>
</body>
</html>
`

/** Only the document's own style and script run, and they can reach only its own server. */
export const PAGE_CSP = [
  "default-src 'none'",
  "connect-src 'self'",
  'img-src data:',
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  `style-src '${hashOf(STYLE)}'`,
  `script-src '${hashOf(SCRIPT)}'`
].join('; ')

function hashOf (text: string): string {
  return `sha256-${createHash('sha256').update(text).digest('base64')}`
}
