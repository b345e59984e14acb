/**
 * Stands in for `@peculiar/x509` in the library. Its dependency tsyringe needs `reflect-metadata`, but only while it
 * loads, and a library must not change the application's `Reflect`. No other code runs between these three steps.
 */
import { restoreReflect } from './reflect.mjs'
export * from '@peculiar/x509'

restoreReflect()
