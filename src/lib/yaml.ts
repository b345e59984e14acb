/**
 * Import this module, and not `yaml` itself, to load the parser lazily. `yaml` is a CommonJS package, so in a bundle
 * with code splitting, a dynamic import of it has no named exports.
 */
export { isMap, parseAllDocuments, parseDocument } from 'yaml'
