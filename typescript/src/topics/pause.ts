/** @internal A pattern whose subscribers have the policy `block` and are behind, and the bytes that may still pass. */
export interface Pause {
  readonly pattern: string;
  credit: number;
}

/** @internal */
export function matches(pause: Pause, topic: string): boolean {
  const pattern = pause.pattern.split('.');
  const tokens = topic.split('.');
  const fits = pattern.at(-1) === '>' ? tokens.length >= pattern.length : tokens.length === pattern.length;
  return fits && pattern.every((token, at) => token === tokens[at] || token === '*' || token === '>');
}
