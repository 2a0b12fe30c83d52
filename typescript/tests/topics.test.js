import assert from 'node:assert/strict';
import { test } from 'node:test';
import { demand } from 'sinew';
import { all, Node, open, range, relay, take, texts, until } from './nodes.js';

const node = await new Node().start();

test('payloads, headers and ids arrive as they were sent', async (t) => {
  const client = open(t, node);
  const subscription = client.subscribe('kinds.*');
  const large = Uint8Array.from({ length: 900_000 }, (_, index) => index % 251);
  await client.publish('kinds.küche', 'größe', { headers: { tenant: 'acme' }, id: 'one' });
  await client.publish('kinds.küche', 'suppressed', { id: 'one' });
  for (const payload of [{ on: true }, large, undefined]) await client.publish('kinds.other', payload);

  const [text, json, bytes, empty] = await take(subscription, 4);
  assert.deepEqual([text.topic, text.text, text.id, text.headers], ['kinds.küche', 'größe', 'one', { tenant: 'acme' }]);
  assert.equal(text.publisher, client.id);
  assert.deepEqual([json.json(), bytes.payload, empty.text], [{ on: true }, large, '']);
});

test('many messages arrive once and in order, with a small window too', async (t) => {
  const [reader, writer] = [open(t, node), open(t, node)];
  const subscription = reader.subscribe('many', { policy: 'block', window: 8192 });
  await subscription.ready();

  const reading = take(subscription, 30_000);
  for (const number of range(30_000)) await writer.publish('many', `${number} ${'x'.repeat(100)}`);
  await writer.flush();
  assert.deepEqual(
    texts(await reading).map((text) => parseInt(text)),
    range(30_000),
  );
});

test('publishes that wait for one subscriber hold up none to another', async (t) => {
  const client = open(t, node);
  const [raw, clean] = ['stage.raw.*', 'stage.clean'].map((pattern) =>
    client.subscribe(pattern, { policy: 'block', window: 8192, buffer: 8 }),
  );
  await Promise.all([raw.ready(), clean.ready()]);

  let [published, filtered, lead] = [0, 0, 0];
  const source = async () => {
    for (; published < 3000; published++) {
      await client.publish(`stage.raw.${published % 7}`, `${published} ${'x'.repeat(2000)}`);
      lead = Math.max(lead, published - filtered);
    }
  };
  const filter = async () => {
    for await (const message of raw) {
      await client.publish('stage.clean', message.text);
      if (++filtered === 3000) return;
    }
  };

  const [messages] = await Promise.all([take(clean, 3000), source(), filter()]);
  assert.deepEqual(
    texts(messages).map((text) => parseInt(text)),
    range(3000),
  );
  assert.ok(lead < 1000, `the source was ${lead} messages ahead`);
  assert.deepEqual(client.warnings, []);
});

test('bad input is refused with its cause, and the connection stays', async (t) => {
  const client = open(t, node);
  await client.ready();
  const status = client.status.get();

  for (const [publish, message] of [
    [() => client.publish('a b'), /white space/],
    [() => client.publish('a.*'), /invalid name/],
    [() => client.publish('$SYS.x'), /reserved/],
    [() => client.publish('a', new Uint8Array(2 << 20)), /limit is 1048576/],
    [() => client.publish('a', Promise.resolve(1)), /Promise/],
    [() => client.publish('a', NaN), /cannot encode/],
    [() => client.publish('a', '', { headers: { '': 'x' } }), /key of a header/],
    [() => client.publish('a', '', { ttl: -1 }), /ttl/],
  ]) {
    await assert.rejects(publish, { code: 'invalid-argument', executed: 'no', message });
  }
  assert.throws(() => client.subscribe('a.>.b'), /invalid pattern/);
  assert.throws(() => client.subscribe('a', { every: 100, group: 'g' }), /queue group/);

  await client.flush();
  assert.equal(client.status.get(), status);
});

test('a report counts the subscribers', async (t) => {
  const client = open(t, node);
  await assert.rejects(client.publish('counted', '', { requireSubscribers: true }), { code: 'not-found' });

  const subscription = client.subscribe('counted');
  const acked = client.publishAcked('counted', 'read');
  await take(subscription, 1);
  assert.equal((await acked).complete, true);
  assert.equal((await client.publishReported('counted')).delivered, 1);

  const unread = await client.publishAcked('counted', 'unread', { timeout: 50 });
  assert.deepEqual([unread.complete, unread.unknown], [false, 1]);
});

test('a subscription can begin with the retained values', async (t) => {
  const client = open(t, node);
  await client.publishReported('lamps.hall', 'on', { retain: true });

  const [value] = await take(client.subscribe('lamps.>', { lastValues: true }), 1);
  assert.deepEqual([value.text, value.retained], ['on', true]);
});

test('a slow reader holds one window, and is told exactly what it has missed', async (t) => {
  const [reader, writer] = [open(t, node), open(t, node)];
  const subscription = reader.subscribe('flood', { window: 16 << 10, buffer: 100 });
  await subscription.ready();
  for (const number of range(5000)) await writer.publish('flood', String(number).padEnd(1000));
  await writer.flush();
  await reader.flush();

  let next = 0;
  let received = 0;
  for await (const event of subscription.events()) {
    if (event.type === 'message') assert.equal(event.json(), next);
    received += event.type === 'message';
    next += event.missed ?? 1;
    if (next === 5000) break;
  }
  assert.ok(received < 500, `${received} messages were buffered`);
});

test('two subscriptions to one pattern are independent, however early one is closed', async (t) => {
  const client = open(t, node);
  const unmounted = new AbortController();
  const first = client.subscribe('twice', { signal: unmounted.signal });
  unmounted.abort();
  const [second, third] = [client.subscribe('twice'), client.subscribe('twice')];

  assert.equal((await client.publishReported('twice', 'a')).matched, 2);
  for await (const message of second) if (message) break;
  assert.equal((await client.publishReported('twice', 'b')).matched, 1);
  assert.deepEqual([await all(first), texts(await take(third, 2))], [[], ['a', 'b']]);
});

test("a member's unread messages go to the rest of its queue group", async (t) => {
  const [leaving, staying] = [open(t, node), open(t, node)];
  const first = leaving.subscribe('shared', { group: 'g' });
  await first.ready();
  for (const number of range(10)) await staying.publish('shared', number);
  const second = staying.subscribe('shared', { group: 'g' });
  await second.ready();

  const taken = await take(first, 3);
  await leaving.close();
  assert.deepEqual(texts([...taken, ...(await take(second, 7))]), range(10).map(String));
});

test('a source learns the interval, which survives a reconnect', async (t) => {
  const link = await relay(t, node);
  const [source, viewer] = [open(t, node), open(t, link)];
  const wanted = demand(source, 'ecg');
  assert.equal(wanted.get().every, Infinity);

  const subscription = viewer.subscribe('ecg', { every: 2000 });
  await until(() => wanted.get().every === 2000);
  link.isDown = true;
  link.cut();
  await until(() => viewer.status.get().state === 'reconnecting');

  subscription.setEvery(100);
  link.isDown = false;
  await until(() => wanted.get().every === 100);
  assert.equal((await take(wanted, 2))[1].every, 100);
});

test('a slow loop with the policy latest gets the newest value of each key, and learns of the others', async (t) => {
  const [reader, writer] = [open(t, node), open(t, node)];
  const slow = reader.subscribe('level.*', { policy: 'latest', window: 1 << 16 });
  const fast = reader.subscribe('level.*');
  await Promise.all([slow.ready(), fast.ready()]);

  // One at a time, so that the node replaces nothing. Together they fill many windows.
  for (const number of range(120)) {
    await writer.publish(`level.${number % 2}`, `${number} ${'x'.repeat(10_000)}`, {
      headers: { key: `${number % 3}` },
    });
    await fast.next();
  }
  await reader.flush();
  await new Promise((resolve) => setTimeout(resolve, 60));

  const numbers = texts(await take(slow, 6)).map((text) => parseInt(text));
  assert.deepEqual(numbers.sort(), [114, 115, 116, 117, 118, 119]);
  assert.equal(slow.missed, 114);
});

test('a publisher goes on during a pause as the subscriber reads', async (t) => {
  const [reader, writer] = [open(t, node), open(t, node)];
  const subscription = reader.subscribe('paced', { policy: 'block', window: 1, buffer: 1 });
  await subscription.ready();

  const payload = 'x'.repeat(10_000);
  await Promise.all(range(80).map(() => writer.publish('paced', payload)));
  await subscription.next();

  // The pause ends after about 70 reads.
  let published = 0;
  void (async () => {
    for (; published < 10; published++) await writer.publish('paced', payload);
  })();
  for (let read = 0; published < 10; read++) {
    assert.ok(read < 50, `${published} messages were published`);
    await subscription.next();
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
});
