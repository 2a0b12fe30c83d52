// The causes that travel in the text of a refusal. No other module knows their words.

/**
 * The access list does not admit the client at present.
 * @internal
 */
export function isNotAdmitted(text: string): boolean {
  return text.startsWith('access:');
}

/** @internal */
export function hasTokenExpired(text: string): boolean {
  return /token.* has expired/.test(text);
}
