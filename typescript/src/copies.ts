// A program may have several copies of this package: Next.js puts one into each bundle. Each copy has its own classes,
// module variables and private fields, so none of these may be used to recognise or describe what the copies share.
//
// Errors, replies and payloads have a stable form, and pass between all versions. A client is shared only by copies of
// one build, because the names of its internal members change with every build.

/** The package's version and a hash of its sources. compile.js replaces this name with that text. */
declare const SINEW_BUILD: string;

export const BUILD = SINEW_BUILD;

/** The key of a property that all copies know. A name that was released keeps its meaning. */
function sharedKey(name: string): symbol {
  return Symbol.for(`sinew.${name}`);
}

/** Makes `instanceof` true for the objects of every class that a copy has shared under this name. */
export function shareClass(Class: { readonly prototype: object }, name: string): void {
  const key = sharedKey(name);
  Object.defineProperty(Class.prototype, key, { value: true });
  Object.defineProperty(Class, Symbol.hasInstance, {
    value(this: unknown, object: unknown): boolean {
      // The application's subclasses inherit this method, and must recognise only their own objects.
      if (this !== Class) return Function.prototype[Symbol.hasInstance].call(this, object);
      return (object as Record<symbol, unknown> | undefined)?.[key] === true;
    },
  });
}

/** Attaches a value to an object. All copies can read it, but it is neither printed nor copied with the object. */
export function attach<T extends object>(object: T, name: string, value: unknown): T {
  return Object.defineProperty(object, sharedKey(name), { value });
}

/** What a copy has attached to the object under this name. */
export function attached(object: unknown, name: string): unknown {
  return (object as Record<symbol, unknown> | undefined)?.[sharedKey(name)];
}
