/**
 * Writes V8's bytecode for each chunk that the arguments name, as `CHUNK.cache`. Run it with the Node and the V8 flags
 * of the executable, because V8 rejects any other cache.
 */
'use strict'
const { readFileSync, writeFileSync } = require('node:fs')
const { wrap } = require('node:module')
const { setFlagsFromString } = require('node:v8')
const { Script } = require('node:vm')

for (const path of process.argv.slice(2)) {
  // By default, V8 compiles a function only when it is first called.
  setFlagsFromString('--no-lazy')
  const script = new Script(wrap(readFileSync(path, 'utf8')), { filename: path })
  // The cache records the flags that are in effect.
  setFlagsFromString('--lazy')
  writeFileSync(`${path}.cache`, script.createCachedData())
}
