/** Adds what tsyringe calls to the global `Reflect`, unless the application has it. See x509.mjs. */
const missing = ['getMetadata', 'getOwnMetadata'].filter(name => !(name in Reflect))
// The classes of `@peculiar/x509` have no metadata, because their constructors take no dependencies.
for (const name of missing) Reflect.set(Reflect, name, () => undefined)

/** Removes what this module has added. */
export function restoreReflect () {
  for (const name of missing) Reflect.deleteProperty(Reflect, name)
}
