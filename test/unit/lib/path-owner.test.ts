import t from 'tap'
import { findPathOwner } from '../../../src/lib/path-owner.ts'
import type { PathOwner } from '../../../src/lib/path-owner.ts'

type Tree = Record<string, { uid?: number, gid?: number, mode?: number, link?: string }>

const USER = { uid: 7 }
const STICKY = { mode: 0o1777 }
const ownedAt = (path: string): PathOwner => ({ kind: 'user', uid: USER.uid, path })

/** Each case resolves /a/b/file. */
const CASES: Record<string, [Tree, Partial<PathOwner>]> = {
  'root controls a path if it owns every component': [{ '/a': {}, '/a/b': {}, '/a/b/file': {} }, { kind: 'root' }],
  'root controls a path that only it can create': [{ '/a': {} }, { kind: 'root' }],
  'the owner of / counts as root': [{ '/': USER, '/a': USER }, { kind: 'root' }],
  'a user controls a file that they own': [{ '/a': {}, '/a/b': {}, '/a/b/file': USER }, ownedAt('/a/b/file')],
  'a user controls root\'s files below their directory': [{ '/a': USER, '/a/b': {}, '/a/b/file': {} }, ownedAt('/a')],
  'a user controls a link to root\'s directory': [{ '/a': USER, '/a/b': { link: '/c' }, '/c': {} }, ownedAt('/a')],
  'root\'s links are followed': [{ '/a': {}, '/a/b': { link: '../c' }, '/c': USER }, ownedAt('/c')],
  'directories in a link target are checked too': [{ '/a': { link: '/c/../d' }, '/c': USER, '/d': {} }, ownedAt('/c')],
  'a link to another user\'s directory is unsafe': [
    { '/a': USER, '/a/b': { link: '/c' }, '/c': { uid: 8 } }, { kind: 'unsafe' }
  ],
  'a link loop is unsafe': [{ '/a': { link: 'a' } }, { kind: 'unsafe' }],
  'a world-writable ancestor is unsafe': [{ '/a': { mode: 0o777 }, '/a/b': {} }, { kind: 'unsafe' }],
  'a group-writable ancestor is unsafe': [{ '/a': { mode: 0o775, gid: 7 }, '/a/b': {} }, { kind: 'unsafe' }],
  'the sticky bit protects a subdirectory': [{ '/a': STICKY, '/a/b': {} }, { kind: 'root' }],
  'a sticky state directory is unsafe': [{ '/a': {}, '/a/b': STICKY, '/a/b/file': {} }, { kind: 'unsafe' }],
  'a missing directory in a sticky parent is unclaimed': [{ '/a': STICKY }, { kind: 'unclaimed', path: '/a/b' }],
  'a user controls their link in a sticky parent': [{ '/a': STICKY, '/a/b': { ...USER, link: '/' } }, ownedAt('/a/b')]
}

for (const [name, [entries, expected]] of Object.entries(CASES)) {
  t.test(name, async t => {
    const tree: Tree = { '/': {}, ...entries }
    t.has(findPathOwner('/a/b/file', {
      lstat (path) {
        const entry = tree[path]
        return entry && { uid: 0, gid: 0, mode: 0o755, ...entry, isSymbolicLink: () => entry.link !== undefined }
      },
      readlink: path => tree[path]?.link ?? ''
    }), expected)
  })
}
