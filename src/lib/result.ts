/** The outcome of an operation that can fail: the fields of `T`, or an error message. */
export type Result<T extends object = object> =
  | { readonly ok: true } & Readonly<T>
  | { readonly ok: false, readonly message: string, readonly cause?: unknown }
