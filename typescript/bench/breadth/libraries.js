// The libraries of benches/breadth behind one interface, each used as its own manual shows.

/** @typedef {(value: any) => unknown} Handle */
/** @typedef {{ client: any, bytesOf(message: any): Uint8Array, publish(topic: string, bytes: Buffer): any,
 *   publishJson(topic: string, value: unknown): any, serve(item: Buffer, count: number): Promise<void>,
 *   call(bytes: Buffer): Promise<Uint8Array>, callJson(value: unknown): Promise<any>, callStream(count: number): any,
 *   createStream(): any, append(topic: string, bytes: Buffer): any, replay(handle: Handle): Promise<void>,
 *   readLast(topic: string, count: number): Promise<any[]>, createQueue(): any, push(job: unknown): any,
 *   work(count: number, handle: Handle): any, createBucket(): Promise<any>, textOf(entry: any): string,
 *   keys(): Promise<string[]> }} App */

export const isSinew = process.argv[3] === 'sinew';

/** @type {(...names: string[]) => Promise<any>} */
const load = async (...names) => Object.assign({}, ...(await Promise.all(names.map((one) => import(one)))));
export const sinew = isSinew && (await load('sinew', 'sinew/store', 'ws'));
const nats = !isSinew && (await load('@nats-io/kv', '@nats-io/jetstream', '@nats-io/transport-node'));

/** @returns {Promise<App>} */
async function openSinew() {
  const client = sinew.connect({ WebSocket: sinew.WebSocket, servers: 'ws://127.0.0.1:4700' });
  await client.ready();
  const log = sinew.stream(client, 'log');
  const jobs = sinew.queue(client, 'jobs');
  const config = sinew.bucket(client, 'config');
  return {
    client,
    bytesOf: (message) => message.payload,
    publish: (topic, bytes) => client.publish(topic, bytes),
    publishJson: (topic, value) => client.publish(topic, value),
    async serve(item, count) {
      await sinew.serve(client, 'echo', (/** @type {any} */ request) => request.payload);
      await sinew.serve(client, 'json', (/** @type {any} */ request) => request.json());
      await sinew.serve(client, 'items', async function* () {
        for (let n = 0; n < count; n++) yield item;
      });
    },
    call: async (bytes) => (await client.call('echo', bytes, { raw: true })).payload,
    callJson: (value) => client.call('json', value),
    callStream: () => client.callStream('items'),
    createStream: () => log.create({ topics: 'log.>' }),
    append: (topic, bytes) => sinew.publishDurable(client, topic, bytes),
    async replay(handle) {
      for await (const message of log.read({ from: 'first', follow: false })) handle(message);
    },
    readLast: (topic, count) => sinew.readLast(client, topic, count),
    createQueue: () => jobs.create(),
    push: (job) => jobs.push(job),
    work: (count, handle) => jobs.run((/** @type {any} */ job) => handle(job.json()), { maxJobs: count }),
    createBucket: () => config.create().then(() => config),
    textOf: (entry) => entry.text,
    keys: () => config.keys(),
  };
}

/** @returns {Promise<App>} */
async function openNats() {
  const client = await nats.connect({ servers: '127.0.0.1:4222' });
  const js = nats.jetstream(client);
  /** @type {(subject: string, respond: Handle) => void} */
  const answer = (subject, respond) =>
    client.subscribe(subject, {
      queue: 'providers',
      callback: (/** @type {any[]} */ ...[, message]) => respond(message),
    });
  /** @type {any} */
  let worker;
  /** @type {any} */
  let config;

  /** @type {(options: object, handle: Handle) => Promise<void>} */
  async function readAll(options, handle) {
    const consumer = await js.consumers.get('log', options);
    for await (const message of await consumer.consume()) {
      handle(message);
      if (message.info.pending === 0) break;
    }
  }

  return {
    client,
    bytesOf: (message) => message.data,
    publish: (topic, bytes) => client.publish(topic, bytes),
    publishJson: (topic, value) => client.publish(topic, JSON.stringify(value)),
    async serve(item, count) {
      answer('echo', (request) => request.respond(request.data));
      answer('json', (request) => request.respond(JSON.stringify(request.json())));
      answer('items', (request) => {
        for (let n = 0; n < count; n++) request.respond(item); // Unlike Sinew's, this stream has no backpressure.
      });
    },
    call: async (bytes) => (await client.request('echo', bytes, { timeout: 10_000 })).data,
    callJson: async (value) => (await client.request('json', JSON.stringify(value), { timeout: 10_000 })).json(),
    callStream: (count) => client.requestMany('items', '', { strategy: 'count', maxMessages: count, maxWait: 10_000 }),
    createStream: async () => (await js.jetstreamManager()).streams.add({ name: 'log', subjects: ['log.>'] }),
    append: (topic, bytes) => js.publish(topic, bytes),
    replay: (handle) => readAll({}, handle),
    async readLast(topic, count) {
      // JetStream cannot read backwards, so this reads the whole topic, which here has no more messages than that.
      /** @type {unknown[]} */
      const messages = [];
      await readAll({ filter_subjects: topic }, (message) => messages.push(message));
      return messages.slice(-count);
    },
    async createQueue() {
      const manager = await js.jetstreamManager();
      await manager.streams.add({ name: 'jobs', subjects: ['jobs'], retention: 'workqueue' });
      await manager.consumers.add('jobs', { durable_name: 'workers', ack_policy: 'explicit' });
      worker = await js.consumers.get('jobs', 'workers');
    },
    push: (job) => js.publish('jobs', JSON.stringify(job)),
    async work(count, handle) {
      for await (const job of await worker.consume()) {
        handle(job.json());
        job.ack();
        if (--count === 0) break;
      }
      await client.flush();
    },
    createBucket: async () => (config = await new nats.Kvm(client).create('config')),
    textOf: (entry) => entry.string(),
    async keys() {
      const keys = [];
      for await (const one of await config.keys()) keys.push(one);
      return keys;
    },
  };
}

export const open = isSinew ? openSinew : openNats;
