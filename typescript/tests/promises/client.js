// Runs the operations that arrive on standard input, each without waiting for the ones before, and prints their results.
// Only a SinewError counts as a result. Any other exception ends the program, and fails the checker's run.

import { createInterface } from 'node:readline';
import { lookupReport, SinewError } from 'sinew';
import { bucket, publishDurable, read } from 'sinew/store';
import { open, tell } from './open.js';

const client = open((warning) => tell('warning', 0, warning.message));
let events;

const operations = {
  ready: () => client.ready({ wait: true }),
  publishAcked: (topic, payload, timeout) => client.publishAcked(topic, payload, { timeout }),
  publishDurable: (topic, payload) => publishDurable(client, topic, payload),
  call: (name, argument) => client.call(name, argument),
  countProviders: async (name) => (await lookupReport(client, name)).providers.length,
  put: (name, key, value, ifRevision) => bucket(client, name).put(key, value, { ifRevision: ifRevision ?? undefined }),

  async get(name, key) {
    const entry = await bucket(client, name).get(key);
    return entry ? [entry.json(), entry.revision] : [0, 0];
  },

  async publishAndFlush(topic, payload) {
    await client.publish(topic, payload);
    await client.flush();
  },

  subscribe(pattern) {
    events = client.subscribe(pattern).events();
  },

  read(pattern) {
    events = read(client, pattern).events();
  },

  async next() {
    const { value } = await events.next();
    return value?.type === 'message' ? { type: 'message', seq: value.seq, text: value.text } : value;
  },
};

async function perform([id, operation, ...parameters]) {
  try {
    tell('result', id, await operations[operation](...parameters));
  } catch (error) {
    if (!(error instanceof SinewError)) throw error;

    const { code, message, executed, current } = error;
    tell('error', id, { code, message, executed, current });
  }
}

for await (const line of createInterface(process.stdin)) void perform(JSON.parse(line));

// A message that is lost now belongs to an operation that has no result.
await client.close().catch((error) => {
  if (!(error instanceof SinewError)) throw error;
});
