import type { StatusPage } from '../../plugins/services.ts'
import { renderSections, renderUnavailable } from './sections.ts'
import { PAGE_CSP, PAGE_HTML } from './shell.ts'

/** The status page that the server passes to `buildApp`. */
export const statusPage: StatusPage = {
  html: PAGE_HTML,
  contentSecurityPolicy: PAGE_CSP,
  renderSections,
  renderUnavailable
}
