#!/usr/bin/env node
/**
 * The main script of `dist/` and of the executable, which has the same chunks as assets. It runs each shared chunk only
 * when one of its exports is first used, because a command uses a small part of the code that it imports.
 */
'use strict'
const { readFileSync } = require('node:fs')
const { isBuiltin } = require('node:module')
const { basename, dirname, join } = require('node:path')
const { getRawAsset, isSea } = require('node:sea')
const { compileFunction } = require('node:vm')

/** @type {Map<string, object>} The exports of each chunk that has been required, by its path in `dist/`. */
const chunks = new Map()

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
  const resolve = specifier => isBuiltin(specifier) ? require(specifier) : requireChunk(join(dirname(path), specifier))
  const parameters = ['exports', 'require', 'module', '__filename', '__dirname']
  const body = compileFunction(new TextDecoder().decode(source), parameters, { filename: path })
  body(loaded.exports, resolve, loaded, __filename, __dirname)
  return loaded.exports
}

requireChunk('main.js')
