/**
 * The schemas with which the client decodes responses. The build replaces this module with their JSON, so that a
 * joiner does not load TypeBox's schema builder.
 */
export { CertificateResponse, DryRunResponse, JoinResponse, ProblemDetails } from './schemas.ts'
