// What the tests of nats.js import from @std/assert, @std/bytes and @std/io.
import { isDeepStrictEqual } from "node:util";

// deno-lint-ignore no-explicit-any
type ErrorClass = abstract new (...parameters: any[]) => Error;

class AssertionError extends Error {
  override name = "AssertionError";
}

const show = (value: unknown) => Deno.inspect(value, { depth: 6, breakLength: Infinity, compact: true });

function check(holds: unknown, problem: () => string, note?: string): void {
  if (!holds) throw new AssertionError(note ? `${problem()}: ${note}` : problem());
}

export const equal = (a: unknown, b: unknown) => a === b || isDeepStrictEqual(a, b);

export const equals = (a: Uint8Array, b: Uint8Array) => a.length === b.length && a.every((byte, i) => byte === b[i]);

export async function writeAll(writer: { write(data: Uint8Array): Promise<number> }, data: Uint8Array): Promise<void> {
  for (let written = 0; written < data.length;) written += await writer.write(data.subarray(written));
}

export function fail(note?: string): void {
  check(false, () => "failed", note);
}

export function assert(value: unknown, note?: string): void {
  check(value, () => `${show(value)} is not true`, note);
}

export function assertFalse(value: unknown, note?: string): void {
  check(!value, () => `${show(value)} is not false`, note);
}

export function assertExists(value: unknown, note?: string): void {
  check(value !== undefined && value !== null, () => `the value is ${value}`, note);
}

export function assertEquals(actual: unknown, expected: unknown, note?: string): void {
  check(equal(actual, expected), () => `got ${show(actual)}, expected ${show(expected)}`, note);
}

export function assertNotEquals(actual: unknown, other: unknown, note?: string): void {
  check(!equal(actual, other), () => `expected anything but ${show(other)}`, note);
}

export function assertAlmostEquals(actual: number, expected: number, tolerance = Math.abs(expected) * 1e-7, note?: string): void {
  check(Math.abs(actual - expected) <= tolerance, () => `got ${actual}, expected ${expected} ± ${tolerance}`, note);
}

export function assertArrayIncludes(actual: ArrayLike<unknown>, expected: ArrayLike<unknown>, note?: string): void {
  const missing = Array.from(expected).filter((wanted) => !Array.from(actual).some((item) => equal(item, wanted)));
  check(missing.length === 0, () => `${show(actual)} lacks ${show(missing)}`, note);
}

export function assertStringIncludes(actual: string, part: string, note?: string): void {
  check(actual.includes(part), () => `${show(actual)} lacks ${show(part)}`, note);
}

export function assertInstanceOf(value: unknown, kind: ErrorClass, note?: string): void {
  check(value instanceof kind, () => `got ${value}, expected a ${kind.name}`, note);
}

export function assertIsError(error: unknown, kind: ErrorClass = Error, text: string | RegExp = "", note?: string): void {
  assertInstanceOf(error, kind, note);
  const { message } = error as Error;
  const found = typeof text === "string" ? message.includes(text) : text.test(message);
  check(found, () => `got the error ${show(message)}, expected ${show(text)}`, note);
}

// Without a class, the second parameter is the note, and anything may be thrown.
function checked(error: unknown, kind?: ErrorClass | string, text?: string, note?: string): unknown {
  if (typeof kind === "function") assertIsError(error, kind, text, note);
  else if (text) assertIsError(error, Error, text, note);
  return error;
}

export function assertThrows(body: () => unknown, kind?: ErrorClass | string, text?: string, note?: string): unknown {
  try {
    body();
  } catch (error) {
    return checked(error, kind, text, note);
  }
  fail(`nothing was thrown, expected ${text ?? "an error"}`);
}

export async function assertRejects(body: () => unknown, kind?: ErrorClass | string, text?: string, note?: string): Promise<unknown> {
  const promise = body();
  try {
    await promise;
  } catch (error) {
    return checked(error, kind, text, note);
  }
  fail(`nothing was rejected, expected ${text ?? "an error"}`);
}
