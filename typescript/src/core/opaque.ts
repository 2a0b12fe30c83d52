/** The base of the classes whose objects an application may put into the state of its user interface. */
export abstract class Opaque {
  /** @internal With a tag, Vue's `ref()` does not wrap the object in a proxy, which could not reach private fields. */
  get [Symbol.toStringTag](): string {
    return this.constructor.name;
  }
}
