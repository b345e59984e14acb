/**
 * The main script of the executable. The files of dist/ are its assets, and this loads each when it is first required.
 * As one script, they would all be parsed on every start, and stay in memory.
 */
'use strict'
const { isBuiltin } = require('node:module')
const { dirname, join } = require('node:path')
const { getRawAsset } = require('node:sea')
const { compileFunction } = require('node:vm')

/** @type {Map<string, { exports: unknown }>} */
const modules = new Map()

/** @param {string} filename the key of an asset */
function load (filename) {
  const cached = modules.get(filename)
  if (cached !== undefined) return cached.exports
  const loaded = { exports: {} }
  modules.set(filename, loaded)
  const directory = dirname(filename)
  /** @param {string} specifier */
  const requireAsset = specifier => isBuiltin(specifier) ? require(specifier) : load(join(directory, specifier))
  try {
    const source = Buffer.from(/** @type {ArrayBuffer} */ (getRawAsset(filename))).toString()
    const run = compileFunction(source, ['exports', 'require', 'module', '__filename', '__dirname'], { filename })
    run(loaded.exports, requireAsset, loaded, __filename, __dirname)
  } catch (error) {
    // Like Node, never hand out a module that failed to initialize.
    modules.delete(filename)
    throw error
  }
  return loaded.exports
}

load('lockkeeper.js')
