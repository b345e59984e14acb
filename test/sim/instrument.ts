/** Finds the rules in the source of src/admission/rules and adds a counter to each, so none can be overlooked. */
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'
import type TypeScript from 'typescript'

// An import would spend more than a second scanning the compiler for its exports.
const ts = createRequire(import.meta.url)('typescript') as typeof TypeScript

/** The return types of functions that decide: verdicts, reconciler steps, evidence, blockers and selected members. */
const DECISION_TYPE =
  /^(?:\w*Verdict|Wait|Refusal|ReconcileStep|Claim|HostProof|(?:string|ObservedMember|MemberId) \| undefined)\b/
const MAX_NAME_LENGTH = 105

/**
 * Returns the source with a counter (see rule-counts.ts) around each rule. A rule is one alternative of a deciding
 * function's `return` statements, and is named after the function and its own source text.
 */
export function instrumentRules (path: string, source: string): string {
  const file = ts.createSourceFile(path, source, ts.ScriptTarget.Latest, /* setParentNodes */ true)
  let output = ''
  let position = 0
  const names: string[] = []
  for (const { name, type, body } of file.statements.filter(ts.isFunctionDeclaration)) {
    if (body === undefined || !DECISION_TYPE.test(type?.getText() ?? '')) continue
    for (const rule of findReturnValues(body).flatMap(splitAlternatives)) {
      output += `${source.slice(position, rule.getStart())}rule$${names.length}(${rule.getText()})`
      position = rule.getEnd()
      names.push(`${name?.text}: ${rule.getText().replace(/\s+/g, ' ')}`.slice(0, MAX_NAME_LENGTH))
    }
  }
  return [
    output + source.slice(position),
    `import { defineRule } from ${JSON.stringify(fileURLToPath(new URL('rule-counts.ts', import.meta.url)))}`,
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
