/** Finds the rules in the source of src/admission/rules and adds a counter to each, so none can be overlooked. */
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'
import type TypeScript from 'typescript'

// An import would spend more than a second scanning the compiler for its exports.
const ts = createRequire(import.meta.url)('typescript') as typeof TypeScript

/** The return types of decision functions: verdicts, reconciler steps, evidence, blockers and selected members. */
export const DECISION_TYPES = [
  /^\w*Verdict\b/, /^Wait\b/, /^Refusal\b/, /^ReconcileStep\b/, /^Ownership\b/, /^HostProof\b/,
  /^string \| undefined\b/, /^ObservedMember \| undefined\b/, /^MemberId \| undefined\b/
]
/** The names of functions that evaluate rules only to produce a message, a status report or a wait estimate. */
export const REPORTING_FUNCTIONS = [/^explain\w+$/, /^admissionBlocker$/, /^persistentBlocker$/]
/** estimate.ts computes wait estimates, not verdicts. types.ts only has the verdicts' constructors. */
const RULES_FILE = /\/admission\/rules\/(?!(?:estimate|types)\.ts$)/
const MAX_NAME_LENGTH = 105

/**
 * Returns the source with a counter (see rule-counts.ts) around each rule, and with counting suspended during each
 * reporting function. A rule is one alternative of a decision function's `return` statements, and is named after the
 * function and its own source text.
 */
export function instrumentRules (path: string, source: string): string {
  let output = ''
  let position = 0
  const wrap = (node: TypeScript.Node, prefix: string, suffix: string): void => {
    output += source.slice(position, node.getStart()) + prefix + node.getText() + suffix
    position = node.getEnd()
  }
  const names: string[] = []
  for (const { name, body, rules } of listFunctions(path, source)) {
    if (isReporting(name)) wrap(body, '{ return withoutCounting(() => ', ') }')
    for (const rule of rules) {
      wrap(rule.node, `rule$${names.length}(`, ')')
      names.push(rule.name)
    }
  }
  const countersPath = fileURLToPath(new URL('rule-counts.ts', import.meta.url))
  return [
    output + source.slice(position),
    `import { defineRule, withoutCounting } from ${JSON.stringify(countersPath)}`,
    ...names.map((name, index) => `const rule$${index} = defineRule(${JSON.stringify(name)})`)
  ].join('\n')
}

interface SourceFunction {
  readonly name: string
  readonly returnType: string
  readonly body: TypeScript.Node
  /** Empty unless this is a decision function. */
  readonly rules: ReadonlyArray<{ readonly name: string, readonly node: TypeScript.Node }>
}

/** Returns the top-level functions of a source file, with their rules. */
export function listFunctions (path: string, source: string): SourceFunction[] {
  const file = ts.createSourceFile(path, source, ts.ScriptTarget.Latest, /* setParentNodes */ true)
  return file.statements.filter(ts.isFunctionDeclaration).flatMap(({ name: identifier, type, body }) => {
    if (identifier === undefined || type === undefined || body === undefined) return []
    const [name, returnType] = [identifier.text, type.getText()]
    const isDecision = RULES_FILE.test(path) && DECISION_TYPES.some(pattern => pattern.test(returnType))
    if (!isDecision || isReporting(name)) return { name, returnType, body, rules: [] }
    const rules = findReturnValues(body).flatMap(splitAlternatives).map(node => {
      return { name: `${name}: ${node.getText().replace(/\s+/g, ' ')}`.slice(0, MAX_NAME_LENGTH), node }
    })
    return { name, returnType, body, rules }
  })
}

function isReporting (name: string): boolean {
  return REPORTING_FUNCTIONS.some(pattern => pattern.test(name))
}

function findReturnValues (node: TypeScript.Node): TypeScript.Expression[] {
  if (ts.isReturnStatement(node)) return node.expression === undefined ? [] : [node.expression]
  return ts.isFunctionLike(node) ? [] : node.getChildren().flatMap(findReturnValues)
}

function splitAlternatives (node: TypeScript.Expression): TypeScript.Expression[] {
  if (ts.isParenthesizedExpression(node)) return splitAlternatives(node.expression)
  if (ts.isConditionalExpression(node)) return [node.whenTrue, node.whenFalse].flatMap(splitAlternatives)
  if (ts.isBinaryExpression(node) && node.operatorToken.kind === ts.SyntaxKind.QuestionQuestionToken) {
    return [node.left, node.right].flatMap(splitAlternatives)
  }
  return node.getText() === 'undefined' ? [] : [node]
}
