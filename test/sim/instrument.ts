/** Finds the rules in the source of src/admission/rules and adds a counter to each, so none can be overlooked. */
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'
import type TypeScript from 'typescript'

// An import would spend more than a second scanning the compiler for its exports.
const ts = createRequire(import.meta.url)('typescript') as typeof TypeScript

/** The return types of decision functions: verdicts, reconciler steps, evidence, blockers and selected members. */
const DECISION_TYPE =
  /^(?:\w*Verdict|Wait|Refusal|ReconcileStep|Claim|HostProof|(?:string|ObservedMember|MemberId) \| undefined)\b/
/** The names of functions that evaluate rules only to produce a message, a status report or a wait estimate. */
const REPORTING_FUNCTION = /^(?:explain\w+|admissionBlocker|persistentBlocker)$/
/** estimate.ts computes wait estimates and Retry-After, not verdicts. types.ts only has the verdicts' constructors. */
const RULES_FILE = /\/admission\/rules\/(?!(?:estimate|types)\.ts$)/
const MAX_NAME_LENGTH = 105

/**
 * Returns the source with a counter (see rule-counts.ts) around each rule, and with counting suspended during each
 * reporting function. A rule is one alternative of a decision function's `return` statements, and is named after the
 * function and its own source text.
 */
export function instrumentRules (path: string, source: string): string {
  const file = ts.createSourceFile(path, source, ts.ScriptTarget.Latest, /* setParentNodes */ true)
  let output = ''
  let position = 0
  const wrap = (node: TypeScript.Node, prefix: string, suffix: string): void => {
    output += source.slice(position, node.getStart()) + prefix + node.getText() + suffix
    position = node.getEnd()
  }
  const names: string[] = []
  for (const { name, type, body } of file.statements.filter(ts.isFunctionDeclaration)) {
    if (name === undefined || body === undefined) continue
    if (REPORTING_FUNCTION.test(name.text)) {
      wrap(body, '{ return withoutCounting(() => ', ') }')
    } else if (RULES_FILE.test(path) && DECISION_TYPE.test(type?.getText() ?? '')) {
      for (const rule of findReturnValues(body).flatMap(splitAlternatives)) {
        wrap(rule, `rule$${names.length}(`, ')')
        names.push(`${name.text}: ${rule.getText().replace(/\s+/g, ' ')}`.slice(0, MAX_NAME_LENGTH))
      }
    }
  }
  const countersPath = fileURLToPath(new URL('rule-counts.ts', import.meta.url))
  return [
    output + source.slice(position),
    `import { defineRule, withoutCounting } from ${JSON.stringify(countersPath)}`,
    ...names.map((name, index) => `const rule$${index} = defineRule(${JSON.stringify(name)})`)
  ].join('\n')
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
