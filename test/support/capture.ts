/** Returns the first group of `pattern` in `text`. Throws if there is none, so that no test continues with nothing. */
export function capture (pattern: RegExp, text: string): string {
  const group = pattern.exec(text)?.[1]
  if (group === undefined) throw new Error(`${String(pattern)} does not match:\n${text}`)
  return group
}
