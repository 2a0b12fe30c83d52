// It is only compiled. The compiler must refuse each line after `@ts-expect-error`, and no other.

import { type Client, procedure, streamProcedure } from 'sinew';

const order = procedure<{ count: number }, { total: number }>('shop.order');
const price = procedure<void, number>('shop.price');
const words = streamProcedure<string, string>('text.words');

export async function call(client: Client): Promise<void> {
  (await order.call(client, { count: 2 }, { timeout: 100 })).total satisfies number;
  (await order.call(client, { count: 2 }, { raw: true })).value().total satisfies number;
  (await price.call(client)) satisfies number;
  for await (const word of words.callStream(client, 'one two')) word satisfies string;

  // @ts-expect-error: the argument has another type
  await order.call(client, { count: '2' });
  // @ts-expect-error: the argument is missing
  await order.call(client);
  // @ts-expect-error: the result has another type
  (await price.call(client)) satisfies string;
  // @ts-expect-error: the argument has another type
  words.callStream(client, 7);
  // @ts-expect-error: the items have another type
  for await (const word of words.callStream(client, 'one two')) word satisfies number;
  // @ts-expect-error: it answers with a stream
  await words.call(client, 'one two');
}

export async function serve(client: Client): Promise<void> {
  await order.serve(client, async ({ count }, parent) => ({
    total: count * (await price.call(client, undefined, { parent })),
  }));
  await price.serve(client, () => 9.5, { idempotent: true });
  await words.serve(client, function* (text) {
    yield* text.split(' ');
  });
  await words.serve(client, async function* (text) {
    yield text;
  });

  // @ts-expect-error: the result has another type
  await order.serve(client, async ({ count }) => ({ total: String(count) }));
  // @ts-expect-error: the handler needs more than the argument has
  await order.serve(client, (argument: { count: number; price: number }) => ({ total: argument.price }));
  // @ts-expect-error: an array is one result, and no stream
  await words.serve(client, (text) => text.split(' '));
  // @ts-expect-error: the items have another type
  await words.serve(client, async function* (text) {
    yield text.length;
  });
}
