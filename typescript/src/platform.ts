/** A module of Node.js 20.16 or later, and otherwise `undefined`. An `import` would break a bundler for the web. */
export function builtIn(name: `node:${string}`): unknown {
  return (globalThis as { process?: { getBuiltinModule?(name: string): unknown } }).process?.getBuiltinModule?.(name);
}
