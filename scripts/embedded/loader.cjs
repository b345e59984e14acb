#!/usr/bin/env node
/**
 * The main script of `dist/` and of the executable, which has the same chunks as assets. It runs each shared chunk only
 * when one of its exports is first used, because a command uses a small part of the code that it imports.
 */
'use strict'
const { readFileSync } = require('node:fs')
const { isBuiltin, wrap } = require('node:module')
const { basename, dirname, join } = require('node:path')
const sea = require('node:sea')
const { Script } = require('node:vm')

const { getRawAsset, isSea } = sea
/** The executable's Node has this function, which Node 20 and its types lack. */
const assetKeys = new Set(isSea() ? /** @type {() => string[]} */ (Reflect.get(sea, 'getAssetKeys'))() : [])

/** @type {Map<string, object>} The exports of each chunk that has been required, by its path in `dist/`. */
const chunks = new Map()

/** Modules that many chunks import, and that few commands use. None of them is a function. */
const DEFERRED_BUILTINS = ['node:child_process', 'node:readline', 'node:readline/promises', 'node:stream/consumers']

/** @param {string} name */
function requireBuiltin (name) {
  return DEFERRED_BUILTINS.includes(name) ? defer(() => require(name)) : require(name)
}

/** @param {string} path */
function requireChunk (path) {
  const known = chunks.get(path)
  if (known !== undefined) return known
  // Read it now, because the process may have dropped its privileges by the time that it runs.
  const source = isSea() ? /** @type {ArrayBuffer} */ (getRawAsset(path)) : readFileSync(join(__dirname, path))
  const isShared = basename(path).startsWith('chunk-')
  const exports = isShared ? defer(() => run(path, source)) : run(path, source)
  chunks.set(path, exports)
  return exports
}

/**
 * Returns an object that inherits from the result of `create`, which runs when a property is first read.
 * @param {() => object} create
 */
function defer (create) {
  /** @type {object} */
  const deferred = Object.create(new Proxy({}, {
    get: (_target, name) => Reflect.get(Object.setPrototypeOf(deferred, create()), name)
  }))
  return deferred
}

/**
 * Runs a chunk, and returns its exports.
 * @param {string} path
 * @param {ArrayBuffer | Buffer} source
 */
function run (path, source) {
  const loaded = { exports: {} }
  /** @param {string} specifier */
  const resolve = specifier => isBuiltin(specifier)
    ? requireBuiltin(specifier)
    : requireChunk(join(dirname(path), specifier))
  const script = new Script(wrap(new TextDecoder().decode(source)), { filename: path, cachedData: findBytecode(path) })
  /** @type {(...args: unknown[]) => void} */
  const body = script.runInThisContext()
  body(loaded.exports, resolve, loaded, __filename, __dirname)
  return loaded.exports
}

/**
 * Returns a chunk's compiled code, if the executable has it. V8 compiles the source instead if it rejects that.
 * @param {string} path
 */
function findBytecode (path) {
  const key = `${path}.cache`
  return assetKeys.has(key) ? new Uint8Array(/** @type {ArrayBuffer} */ (getRawAsset(key))) : undefined
}

requireChunk('main.js')
