// The Node.js programs of benches/breadth: FUNCTION SYSTEM ARGUMENTS. The cases work like their namesakes in Python.

import { createCipheriv } from 'node:crypto';
import { createInterface } from 'node:readline';
import { isSinew, open, sinew } from './libraries.js';

const [name = '', , json = '{}'] = process.argv.slice(2);
const BATCH = 1000;

/** @import { App, Handle } from './libraries.js' */
/** @typedef {{ size: number, count: number, atOnce: number, topics: number }} Arguments */
/** @type {(condition: boolean, what: string) => void} */
function check(condition, what) {
  if (!condition) throw new Error(`wrong result: ${what}`);
}

const noise = (/** @type {number} */ size) =>
  createCipheriv('aes-128-ctr', Buffer.alloc(16), Buffer.alloc(16)).update(Buffer.alloc(size));
const sensor = 'hall.7.temperature';
const reading = (/** @type {number} */ n) => ({
  n,
  sensor,
  celsius: 21.5,
  ok: true,
  tags: ['north', 'roof'],
  at: 1700,
});
const key = (/** @type {number} */ n) => `group${Math.floor(n / 10)}.key${n}`;
/** @type {(count: number, make: (n: number) => any) => Promise<any[]>} */
const times = (count, make) => Promise.all(Array.from({ length: count }, (_, n) => make(n)));
const VALUE = noise(50).toString('hex');

/** @type {(count: number, write: (n: number) => unknown) => Promise<void>} */
async function inBatches(count, write) {
  for (let start = 0; start < count; start += BATCH) {
    await times(Math.min(BATCH, count - start), (n) => write(start + n));
  }
}

/** @type {(app: App, topic: string) => Promise<any>} */
async function subscribe({ client }, topic) {
  const subscription = client.subscribe(topic);
  await (isSinew ? subscription.ready() : client.flush());
  return subscription;
}

/**
 * Returns a function that waits until a snapshot of the view passes a test.
 * @type {(view: any) => (test: Handle) => Promise<unknown>}
 */
function follow(view) {
  /** @type {Handle | undefined} */
  let wake;
  view.subscribe((/** @type {any} */ snapshot) => wake?.(snapshot));
  return (test) =>
    new Promise((resolve) => {
      wake = (snapshot) => test(snapshot) && resolve(snapshot);
      wake(view.get());
    });
}

/** @param {number} count */
async function withRetained(count) {
  const { client } = await open();
  for (let n = 0; n < count; n++) await client.publish(`config.${key(n)}`, reading(n), { retain: true });
  await client.flush();
  return client;
}

/** @param {number} count */
async function withBucket(count) {
  const app = await open();
  const bucket = await app.createBucket();
  await inBatches(count, (n) => bucket.put(key(n), VALUE));
  return { app, bucket };
}

/** @type {Record<string, (given: Arguments) => any>} */
const programs = {
  async responder({ size = 0, count }) {
    const [app, expected] = [await open(), noise(size)];
    await app.serve(expected, count);

    async function returnPings(/** @type {any} */ pings) {
      for await (const ping of pings) await app.publishJson('pong', ping.json());
    }
    /** @type {(messages: any, isRight: (message: any, n: number) => boolean) => Promise<void>} */
    async function countBursts(messages, isRight) {
      let n = 0;
      for await (const message of messages) {
        if (!isRight(message, ++n)) await app.publishJson('done', false);
        else if (n % count === 0) await app.publishJson('done', true);
      }
    }
    returnPings(await subscribe(app, 'ping'));
    countBursts(await subscribe(app, 'burst.json'), (message, n) => message.json().n === n);
    countBursts(await subscribe(app, 'burst.bytes'), (message) => expected.equals(app.bytesOf(message)));
  },

  connect: () => async () => {
    const { client } = await open();
    await client.flush();
    await client.close();
    return 1;
  },

  async roundTrip() {
    const app = await open();
    const pongs = (await subscribe(app, 'pong'))[Symbol.asyncIterator]();
    let n = 0;
    return async () => {
      await app.publishJson('ping', reading(++n));
      check((await pongs.next()).value.json().n === n, 'pong');
      return 1;
    };
  },

  async burst({ size, count }) {
    const [app, payload] = [await open(), noise(size)];
    const done = (await subscribe(app, 'done'))[Symbol.asyncIterator]();
    let n = 0;
    return async () => {
      for (let left = count; left > 0; left--) {
        const queued = size ? app.publish('burst.bytes', payload) : app.publishJson('burst.json', reading(++n));
        if (queued) await queued;
      }
      check((await done.next()).value.json(), 'burst');
      return count;
    };
  },

  async calls({ size, atOnce = 1 }) {
    const [app, payload, each] = [await open(), noise(size), atOnce > 1 ? 10 : 1];
    async function caller() {
      for (let n = 0; n < each; n++) {
        check(size ? payload.equals(await app.call(payload)) : (await app.callJson(reading(n))).n === n, 'echo');
      }
    }
    return () => times(atOnce, caller).then(() => atOnce * each);
  },

  async streamed({ size, count }) {
    const [app, expected] = [await open(), noise(size)];
    return async () => {
      let right = 0;
      for await (const item of await app.callStream(count)) right += Number(expected.equals(app.bytesOf(item)));
      check(right === count, 'items');
      return count;
    };
  },

  async presenceUpdate({ count }) {
    const me = await sinew.announce((await open()).client, 'fleet.me');
    const view = sinew.presence((await open()).client, 'fleet.');
    await view.waitComplete();
    check(view.get().size === count + 1, 'instances');
    const changes = view.changes()[Symbol.asyncIterator]();
    let n = 0;
    return async () => {
      await me.update({ n: String(++n) });
      check((await changes.next()).value.entry.metadata.n === String(n), 'metadata');
      return 1;
    };
  },

  async retainedLoad({ count }) {
    const client = await withRetained(count);
    return async () => {
      const view = sinew.retained(client, 'config.>');
      await view.waitComplete();
      check(view.get().size === count, 'values');
      await view.close();
      return count;
    };
  },

  async retainedUpdate({ count }) {
    const client = await withRetained(count);
    const until = follow(sinew.retained((await open()).client, 'config.>'));
    await until((values) => values.size === count);
    let n = count;
    return async () => {
      const topic = `config.${key(++n % count)}`;
      await client.publish(topic, reading(n), { retain: true });
      await until((values) => values.get(topic).json().n === n);
      return 1;
    };
  },

  async appendMany({ size, count }) {
    const [app, payload] = [await open(), noise(size)];
    await app.createStream();
    let last = 0;
    return async () => {
      for (const { seq } of await times(count, () => app.append('log.a', payload))) check(seq === ++last, 'number');
      return count;
    };
  },

  async replay({ size, count }) {
    const [app, payload] = [await open(), noise(size)];
    await app.createStream();
    await inBatches(count, () => app.append('log.a', payload));
    return async () => {
      let right = 0;
      await app.replay((message) => (right += Number(payload.equals(app.bytesOf(message)))));
      check(right === count, 'messages');
      return count;
    };
  },

  async readLast({ count, topics }) {
    const [app, payload] = [await open(), noise(100)];
    await app.createStream();
    await inBatches(count * topics, (n) => app.append(`log.room${n % topics}`, payload));
    let n = 0;
    return async () => {
      const room = n++ % topics;
      const messages = await app.readLast(`log.room${room}`, count);
      check(messages.length === count && messages.every(({ seq }, at) => seq === at * topics + room + 1), 'messages');
      return 1;
    };
  },

  async queueWork({ count }) {
    const app = await open();
    await app.createQueue();
    const refill = () => inBatches(count, (n) => app.push(reading(n)));
    async function step() {
      let right = 0;
      await app.work(count, (job) => void (right += Number(job.n === right)));
      check(right === count, 'jobs');
      return count;
    }
    return [refill, step];
  },

  async bucketGet({ count }) {
    const { app, bucket } = await withBucket(count);
    let n = 0;
    return async () => {
      check(app.textOf(await bucket.get(key(n++ % count))) === VALUE, 'value');
      return 1;
    };
  },

  async bucketKeys({ count }) {
    const { app } = await withBucket(count);
    return async () => {
      check(new Set(await app.keys()).size === count, 'keys');
      return count;
    };
  },

  async bucketView({ count }) {
    const { bucket } = await withBucket(count);
    const until = follow(bucket.view());
    await until((entries) => entries.state === 'live' && entries.size === count);
    let n = 0;
    return async () => {
      const changed = key(n++ % count);
      const revision = await bucket.put(changed, VALUE);
      await until((entries) => entries.get(changed).revision === revision);
      return 1;
    };
  },
};

/** @type {(step: () => Promise<number>, seconds: number) => Promise<number[]>} */
async function repeat(step, seconds) {
  const start = performance.now();
  let items = 0;
  while (!items || performance.now() - start < seconds * 1000) items += await step();
  return [items, (performance.now() - start) / 1000];
}

const made = await programs[name]?.(JSON.parse(json));
const [refill, step] = Array.isArray(made) ? made : [undefined, made];
console.log('null');
for await (const line of createInterface({ input: process.stdin })) {
  if (line === 'refill') await refill?.();
  console.log(JSON.stringify(line === 'refill' ? null : await repeat(step, refill ? 0 : Number(line))));
}
process.exit(0);
