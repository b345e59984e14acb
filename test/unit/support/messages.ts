/** Finds the messages in src/ and routes/, and which of them a function can reach. It goes by names, not by types. */
import { readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import ts from 'typescript'
import { REPO_ROOT } from '../../support/executable.ts'

/** A function, class or constant at the top level of a file. */
interface Declaration {
  /** Its strings. Concatenated ones are joined, and an interpolated value is written as `${}`. */
  readonly messages: string[]
  /** The keys of the declarations that it may use. */
  readonly references: string[]
}

/** By keys such as `src/lib/net.ts#urlHost`. */
export type Declarations = ReadonlyMap<string, Declaration>

export function readDeclarations (): Declarations {
  const files = ['src', 'routes'].flatMap(root => {
    return readdirSync(join(REPO_ROOT, root), { recursive: true, encoding: 'utf8' }).map(file => join(root, file))
  })
  return new Map(files.filter(file => file.endsWith('.ts')).flatMap(parseFile))
}

/** Lists the keys of a declaration and of all that it uses, directly or not. */
export function listReachable (declarations: Declarations, root: string): string[] {
  if (!declarations.has(root)) throw new Error(`${root} does not exist`)
  const keys = new Set([root])
  // Iterating over a set also visits what is added to it.
  for (const key of keys) {
    for (const reference of declarations.get(key)?.references ?? []) keys.add(reference)
  }
  return [...keys].filter(key => declarations.has(key))
}

function parseFile (file: string): Array<[string, Declaration]> {
  const { statements } = ts.createSourceFile(file, readFileSync(join(REPO_ROOT, file), 'utf8'), ts.ScriptTarget.Latest)
  const sources = new Map(statements.filter(ts.isImportDeclaration).flatMap(({ importClause, moduleSpecifier }) => {
    const bindings = importClause?.namedBindings
    const elements = bindings !== undefined && ts.isNamedImports(bindings) ? [...bindings.elements] : []
    return elements.map(({ name }) => [name.text, join(dirname(file), toText(moduleSpecifier))])
  }))
  return statements.flatMap((statement): Array<[string, Declaration]> => {
    const name = findName(statement)
    if (name === undefined || !ts.isIdentifier(name)) return []
    const declaration: Declaration = { messages: [], references: [] }
    function visit (node: ts.Node, isOperand: boolean): void {
      if (ts.isIdentifier(node)) declaration.references.push(`${sources.get(node.text) ?? file}#${node.text}`)
      if (!isOperand && toText(node).includes(' ')) declaration.messages.push(toText(node))
      node.forEachChild(child => { visit(child, isConcatenation(node)) })
    }
    visit(statement, false)
    return [[`${file}#${name.text}`, declaration]]
  })
}

function findName (statement: ts.Statement): ts.BindingName | undefined {
  if (ts.isVariableStatement(statement)) return statement.declarationList.declarations[0]?.name
  return ts.isFunctionDeclaration(statement) || ts.isClassDeclaration(statement) ? statement.name : undefined
}

function isConcatenation (node: ts.Node): node is ts.BinaryExpression {
  return ts.isBinaryExpression(node) && node.operatorToken.kind === ts.SyntaxKind.PlusToken
}

function toText (node: ts.Node): string {
  if (ts.isStringLiteralLike(node)) return node.text
  if (isConcatenation(node)) return toText(node.left) + toText(node.right)
  if (!ts.isTemplateExpression(node)) return '${}'
  return [node.head.text, ...node.templateSpans.map(({ literal }) => literal.text)].join('${}')
}
