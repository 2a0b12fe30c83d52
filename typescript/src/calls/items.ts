/** The payloads that a caller sends as a stream. */
export type Items = Iterable<unknown> | AsyncIterable<unknown>;
