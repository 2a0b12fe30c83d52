// Checks what the application passes in. A node closes the connection on much of what these checks refuse.

import { invalid } from './errors.js';
import { checkSize } from './payload.js';
import { utf8 } from './wire/bytes.js';

export const MAX_U32 = 2 ** 32 - 1;

const MAX_NAME_BYTES = 512;
const MAX_CACHED_TOPICS = 1024;

const TOPIC = /^[^\s\p{Cc}.*>]+(\.[^\s\p{Cc}.*>]+){0,31}$/u;

/** The reserved names on which clients may publish. */
const OPEN = /^\$(SRV|kv|queue|dead|O)\./;

// eslint-disable-next-line no-restricted-syntax -- it is only a cache
const topics = new Map<string, Uint8Array>();

/** Checks a topic or the name of a service, and returns its bytes. It remembers recent names. */
export function checkTopic(name: string): Uint8Array {
  let bytes = topics.get(name);
  if (bytes) return bytes;

  if (typeof name !== 'string' || !TOPIC.test(name)) {
    throw invalid(`invalid name "${name}": write 1 to 32 tokens joined by dots, without white space, * or >`);
  }
  if (name.startsWith('$') && !OPEN.test(name)) throw invalid(`"${name}" is reserved, because it starts with $`);
  bytes = utf8(name).slice();
  checkSize('the name', bytes.length, MAX_NAME_BYTES);

  if (topics.size >= MAX_CACHED_TOPICS) topics.clear();
  topics.set(name, bytes);
  return bytes;
}

export function checkPattern(pattern: string): string {
  if (!TOPIC.test(pattern.replace(/(^|\.)(\*(?=\.|$)|>$)/g, '$1x'))) {
    const rule = 'write tokens joined by dots, with * for one token, or a final > for one or more';
    throw invalid(`invalid pattern "${pattern}": ${rule}`);
  }
  return checkText('the pattern', pattern, MAX_NAME_BYTES);
}

export function checkText(what: string, text: string, maxBytes: number, mayBeEmpty = false): string {
  if (typeof text !== 'string') throw invalid(`${what} is no string`);
  if (text === '' && !mayBeEmpty) throw invalid(`${what} is empty`);
  if (/\p{Cc}/u.test(text)) throw invalid(`${what} has a control character`);
  checkSize(what, utf8(text).length, maxBytes);
  return text;
}

/** Checks a numeric option, and rounds it up. */
export function checkNumber(option: string, value: number, min: number, max = MAX_U32): number {
  if (typeof value !== 'number' || !(value >= min && value <= max)) {
    throw invalid(`${option} is a number from ${min} to ${max}, not ${value}`);
  }
  return Math.ceil(value);
}

/** Checks a timeout, which may be `Infinity`. */
export function checkTimeout(option: string, value: number): number {
  return checkNumber(option, value, 0, Infinity);
}

export function checkChoice<T extends string>(option: string, value: T, choices: readonly T[]): T {
  if (!choices.includes(value)) throw invalid(`${option} is one of ${choices.join(', ')}, not ${value}`);
  return value;
}

/** Refuses an option that would be ignored. It allocates nothing, because calls and publishes use it too. */
export function checkOptions<T extends object>(options: T, known: readonly (keyof T)[]): void {
  if (typeof options !== 'object') throw invalid(`the options are an object, not a ${typeof options}`);
  for (const option in options) checkChoice('an option', option, known as readonly string[]);
}
