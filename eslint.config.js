import stylistic from '@stylistic/eslint-plugin'
import regexp from 'eslint-plugin-regexp'
import tseslint from 'typescript-eslint'

const READ_FUNCTIONS = ['access', 'lstat', 'open', 'readdir', 'readFile', 'readlink', 'realpath', 'stat', 'statfs']
/** The exports of node:fs that change no file. `open` is limited to reading by a separate rule. */
const READ_ONLY_FS = [
  ...READ_FUNCTIONS, ...READ_FUNCTIONS.map(name => `${name}Sync`),
  'closeSync', 'constants', 'createReadStream', 'existsSync', 'fstatSync', 'read', 'readSync',
  'FileHandle', 'ReadStream', 'Stats'
]
const DURABLE_HINT = 'Use lib/durable.ts, so that the change survives a power failure.'

export default tseslint.config(
  { ignores: ['dist/', 'release/', 'node_modules/', '.tap/', 'coverage/'] },
  stylistic.configs.customize({
    semi: false,
    quotes: 'single',
    commaDangle: 'never',
    braceStyle: '1tbs',
    arrowParens: false
  }),
  {
    rules: {
      '@stylistic/space-before-function-paren': ['error', 'always'],
      '@stylistic/max-statements-per-line': 'off',
      '@stylistic/arrow-parens': ['error', 'as-needed'],
      '@stylistic/list-style': 'off',
      '@stylistic/multiline-ternary': 'off',
      '@stylistic/type-generic-spacing': 'off',
      '@stylistic/member-delimiter-style': 'off',
      '@stylistic/operator-linebreak': 'off',
      '@stylistic/quotes': ['error', 'single', { avoidEscape: true, allowTemplateLiterals: 'always' }],
      '@stylistic/generator-star-spacing': 'off',
      '@stylistic/yield-star-spacing': 'off'
    }
  },
  {
    rules: {
      'no-nested-ternary': 'error',
      '@stylistic/max-len': ['error', { code: 120, ignoreUrls: true }]
    }
  },
  {
    files: ['src/**/*.ts', 'routes/**/*.ts'],
    rules: {
      'no-restricted-imports': ['error', {
        paths: [
          // Wait through the injectable clock, whose `sleep` never rejects.
          { name: 'node:timers/promises', importNames: ['setTimeout'], message: 'Use lib/poll.ts or a Clock.' },
          ...['node:fs', 'node:fs/promises', 'fs', 'fs/promises']
            .map(name => ({ name, allowImportNames: READ_ONLY_FS, message: DURABLE_HINT })),
          { name: 'write-file-atomic', message: DURABLE_HINT }
        ]
      }]
    }
  },
  {
    // Keep functions short enough to read without scrolling.
    files: ['src/**/*.ts', 'routes/**/*.ts', 'demo/**/*.ts'],
    rules: { 'max-lines-per-function': ['error', { max: 60, skipBlankLines: true, skipComments: true }] }
  },
  {
    files: ['src/**/*.ts', 'routes/**/*.ts'],
    rules: {
      'no-restricted-syntax': ['error', {
        selector: 'VariableDeclarator[id.type="ArrayPattern"] > ArrayExpression.init:not(:has(> SpreadElement))',
        message: 'Declare each variable in its own statement.'
      }, {
        selector: 'ArrayExpression[elements.length>1] > AwaitExpression',
        message: 'This looks concurrent, but is not. Await it in its own statement, or use Promise.all().'
      }, {
        selector: 'CallExpression:matches([callee.name=/^open(Sync)?$/], [callee.property.name="open"])' +
          '[arguments.length>1]:not([arguments.1.value="r"], [arguments.1.type=/^(Binary|Member)Expression$/])',
        message: DURABLE_HINT
      }, {
        selector: 'Identifier[name=/^O_(WRONLY|RDWR|CREAT|TRUNC)$/], ImportExpression[source.value=/^(node:)?fs/]',
        message: DURABLE_HINT
      }, {
        selector: 'CallExpression:matches([callee.property.name="listen"], [callee.object.name="socket"]' +
          '[callee.property.name="bind"]):not(:has(Property[key.name="exclusive"]))',
        message: 'Pass `exclusive: true`. In a worker of node:cluster, the primary would otherwise bind and share it.'
      }]
    }
  },
  {
    // Regular expressions run on untrusted input and block the event loop, so they must match in linear time.
    files: ['src/**/*.ts', 'routes/**/*.ts'],
    plugins: { regexp },
    rules: { 'regexp/no-super-linear-backtracking': 'error', 'regexp/no-super-linear-move': 'error' }
  },
  {
    files: ['**/*.ts'],
    extends: [...tseslint.configs.strict],
    languageOptions: { parserOptions: { projectService: true, tsconfigRootDir: import.meta.dirname } },
    // The other rules that need types are in .oxlintrc.json. Oxlint lacks this one.
    rules: { '@typescript-eslint/no-unused-destructure-type-properties': 'error' }
  },
  {
    files: ['test/**/*.ts'],
    rules: { '@typescript-eslint/no-non-null-assertion': 'off' }
  }
)
