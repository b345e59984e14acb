/** A program that runs a member with the built client: `node controller.mjs TOKEN NAME DATA_DIR PEER_URL`. */
const [token, name = '', dataDir, peerUrl = ''] = process.argv.slice(2)
/** @type {typeof import('../../../src/client.ts')} */
const { runMember } = await import(new URL('../../../dist/lib/client.mjs', import.meta.url).href)

const member = await runMember({ token, name, dataDir, peerUrl })
process.once('SIGTERM', () => { void member.stop() })
console.log('voter')
await member.closed
