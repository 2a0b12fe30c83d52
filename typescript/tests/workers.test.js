import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { wsconnect } from '@nats-io/nats-core';
import { bucket, GiveUp, publishDurable, queue, read, Retry, stream, transaction } from 'sinew/store';
import { WebSocket } from 'ws';
import { aborted, latch, Node, open, range, relay, take, until } from './nodes.js';

const node = await new Node().start();

/** The numbers of the jobs that workers hold, whether they have started or not. */
async function heldJobs(name, ...flags) {
  const lines = (await node.sinew('queue', 'jobs', name, '--json', ...flags)).split('\n').filter(Boolean);
  return lines
    .map((line) => JSON.parse(line))
    .filter(({ state }) => state === 'running')
    .map(({ seq }) => seq);
}

/** Stops the clock of the clients, until `thaw` or the end of the test. */
function freeze(t) {
  let time = performance.now();
  performance.now = () => time;
  const thaw = () => delete performance.now;
  t.after(thaw);
  return { pass: (more) => (time += more), thaw };
}

/**
 * Starts a worker on 40 jobs, for which the time stands still. So its jobs are quick, until job 8 waits for `resume`.
 * Its pages have 1, 4 and 16 jobs.
 */
async function stalled(t, name, options = {}, server = node) {
  // After a failure, closing the client needs a running clock.
  t.after(() => delete performance.now);
  const client = open(t, server);
  const jobs = queue(client, name);
  await Promise.all(range(40).map((number) => jobs.push(number)));

  const { pass, thaw } = freeze(t);
  const [stop, reached, resume, seen] = [new AbortController(), latch(), latch(), []];
  const handler = ({ seq, deliveries }) => {
    seen.push([seq, deliveries]);
    return seq === 8 && (reached.resolve(), resume);
  };
  const running = jobs.run(handler, { ...options, signal: stop.signal });
  await reached;
  await until(async () => (await jobs.info()).messages === 33);
  return { client, jobs, seen, running, stop, resume, thaw, pass };
}

/** Runs the 32 jobs after the stalled one on another worker, and returns their numbers and attempts. */
async function takeOver(t, name) {
  const seen = [];
  await queue(open(t, node), name).run(({ seq, deliveries }) => seen.push([seq, deliveries]), { maxJobs: 32 });
  return seen.sort(([one], [other]) => one - other);
}

const firstAttempts = (from, to) => range(to - from + 1).map((index) => [from + index, 1]);

async function isEmpty(jobs) {
  return (await jobs.info()).messages === 0;
}

test('workers share the jobs, within their concurrency', async (t) => {
  const queues = [open(t, node), open(t, node)].map((client) => queue(client, 'shared'));
  await Promise.all(range(200).map((number) => queues[0].push(number)));

  const stop = new AbortController();
  const done = [];
  const peaks = queues.map(async (jobs) => {
    let running = 0;
    let peak = 0;
    const handler = async (job) => {
      peak = Math.max(peak, ++running);
      await sleep(5);
      running--;
      if (done.push(job.value()) === 200) stop.abort();
    };
    await jobs.run(handler, { concurrency: 8, signal: stop.signal });
    return peak;
  });

  assert.ok((await Promise.all(peaks)).every((peak) => peak > 1 && peak <= 8));
  assert.deepEqual(
    done.sort((a, b) => a - b),
    range(200),
  );
  assert.ok(await isEmpty(queues[0]));
});

test('a failed job is retried, and becomes a dead letter with its error', async (t) => {
  const client = open(t, node);
  const jobs = queue(client, 'failing');
  for (const text of ['throws', 'later', 'hopeless']) await jobs.push(text);

  const attempts = [];
  const handler = ({ text, deliveries }) => {
    attempts.push(text);
    if (text === 'throws') throw new TypeError('ü'.repeat(2000));
    if (text === 'hopeless') throw new GiveUp('no such user');
    if (deliveries === 1) throw new Retry(10);
  };
  await jobs.run(handler, { maxDeliveries: 2, backoff: 0, maxJobs: 5 });
  assert.deepEqual(attempts.sort(), ['hopeless', 'later', 'later', 'throws', 'throws']);

  const letters = await take(read(client, '$dead.failing.>'), 2);
  assert.deepEqual(letters.map(({ headers }) => headers['Sinew-Error'].slice(0, 12)).sort(), [
    'TypeError: ü',
    'no such user',
  ]);
  assert.equal(client.warnings.length, 3);
});

test('a long job is renewed, and stays with its worker through a reconnect', async (t) => {
  const link = await relay(t, node);
  const jobs = queue(open(t, link), 'long');
  await jobs.push('once');

  const seen = [];
  const handler = async (job) => {
    seen.push(job);
    link.cut();
    await sleep(3000);
  };
  const stop = new AbortController();
  const running = jobs.run(handler, { ackWait: 1500, concurrency: 2, signal: stop.signal });
  await until(() => isEmpty(jobs));
  stop.abort();
  await running;
  assert.deepEqual(
    seen.map(({ signal }) => signal.aborted),
    [false],
  );
});

test('a cancelled job and the time limit abort the signal', async (t) => {
  const jobs = queue(open(t, node), 'stopped');
  await jobs.push('cancelled');
  const cancelled = async ({ signal }) => {
    await node.sinew('stream', 'purge', 'stopped');
    await aborted(signal);
    reasons.push(signal.reason.code);
  };
  const reasons = [];
  await jobs.run(cancelled, { ackWait: 3000, maxJobs: 1 });

  // The first attempt ignores its signal and never ends.
  await jobs.push('hangs');
  const hanging = ({ signal, deliveries }) => {
    signal.onabort = () => reasons.push(signal.reason.code);
    return deliveries === 1 && latch();
  };
  await jobs.run(hanging, { timeLimit: 100, maxJobs: 2 });
  assert.deepEqual([reasons, await isEmpty(jobs)], [['job-lost', 'timed-out'], true]);
});

test('the jobs of one key run one after another', async (t) => {
  const jobs = queue(open(t, node), 'ordered');
  await Promise.all(range(30).map((number) => jobs.push(number, { key: `user.${number % 3}` })));

  const log = {};
  const handler = async (job) => {
    (log[job.key] ??= []).push(job.value());
    await sleep(2);
    log[job.key].push(job.value());
  };
  await jobs.run(handler, { concurrency: 10, orderBy: 'key', maxJobs: 30 });
  assert.deepEqual(
    log['user.1'],
    range(10).flatMap((index) => [3 * index + 1, 3 * index + 1]),
  );
});

test('closing the client finishes the running job, and leaves the others untouched', async (t) => {
  const client = open(t, node);
  const [begun, released] = [latch(), latch()];
  const running = queue(client, 'parting').run(() => (begun.resolve(), released), { concurrency: 2 });
  const jobs = queue(open(t, node), 'parting');
  await jobs.push('running');
  await begun;

  const closing = client.close();
  await jobs.push('late');
  released.resolve();
  await Promise.all([closing, running]);

  const rest = [];
  await jobs.run((job) => rest.push([job.text, job.deliveries]), { maxJobs: 1 });
  assert.deepEqual([rest, client.warnings], [[['late', 1]], []]);
});

test("a stream's consumer has a filter, and its worker ends with the stream", async (t) => {
  const client = open(t, node);
  const orders = stream(client, 'orders');
  await orders.create();
  for (const region of ['us', 'eu']) await publishDurable(client, `orders.${region}`, region);

  const got = latch();
  const running = orders.run('billing', (job) => got.resolve(job.text), { filter: 'orders.eu' });
  assert.equal(await got, 'eu');
  await assert.rejects(
    orders.run('billing', () => {}, { filter: 'orders.us' }),
    { code: 'conflict' },
  );
  await Promise.all([assert.rejects(running, { code: 'not-found' }), node.sinew('stream', 'rm', 'orders')]);
});

test('a transaction stores everything or nothing, and finishes a job once', async (t) => {
  const client = open(t, node);
  const [accounts, jobs] = [bucket(client, 'accounts'), queue(client, 'transfers')];
  const results = await transaction(client).put(accounts, 'ann', 10).push('transfers', '42').commit();
  assert.deepEqual(
    results.map(({ seq }) => seq),
    [1, 1],
  );

  const stale = transaction(client).put('accounts', 'ben', 1).delete('accounts', 'ann', { ifRevision: 9 });
  await assert.rejects(stale.commit(), { code: 'wrong-revision', executed: 'no' });
  await assert.rejects(stale.commit(), /has ended/);
  assert.equal(await accounts.get('ben'), undefined);

  const large = transaction(client);
  for (const key of 'abc') large.put(accounts, key, new Uint8Array(900_000));
  await assert.rejects(large.commit(), { code: 'invalid-argument', message: /transaction has/ });

  const handler = async (job) => {
    assert.equal(job.value(), '42');
    await transaction(client).put(accounts, 'ann', 52).finish(job).commit();
    await assert.rejects(transaction(client).put(accounts, 'ann', 94).finish(job).commit(), { code: 'job-lost' });
  };
  await jobs.run(handler, { maxJobs: 1 });
  assert.deepEqual([(await accounts.get('ann')).json(), await isEmpty(jobs), client.warnings], [52, true, []]);
});

test('a quick worker fetches in advance, and runs each job once and in order', async (t) => {
  for (const [name, options, last] of [
    ['ahead', {}, 21],
    ['ahead-a-little', { prefetch: 3 }, 10],
    ['ahead-not', { prefetch: 1 }, 8],
    ['ahead-counted', { maxJobs: 12 }, 12],
    ['ahead-last-attempt', { maxDeliveries: 1 }, 8],
  ]) {
    const { seen, running, stop, resume, thaw } = await stalled(t, name, options);
    assert.deepEqual(await heldJobs(name), range(last + 1).slice(8), name);

    const count = options.maxJobs ?? 40;
    resume.resolve();
    await until(() => seen.length === count);
    stop.abort();
    await running;
    thaw();
    assert.deepEqual(seen, firstAttempts(1, count));
  }
});

test('a slow worker fetches only the jobs that it can start', async (t) => {
  const jobs = queue(open(t, node), 'slow');
  await Promise.all(range(20).map((number) => jobs.push(number)));

  const { pass } = freeze(t);
  const held = [];
  const handler = async ({ seq }) => {
    held.push((await heldJobs('slow')).filter((other) => other > seq));
    pass(50);
  };
  await jobs.run(handler, { maxJobs: 4 });
  assert.deepEqual(held, [[], [], [], []]);
});

test('prefetched jobs go to another worker after 250 ms, or when their worker stops, and keep their attempts', async (t) => {
  for (const [name, cause] of [
    ['held-long', ({ pass }) => pass(250)],
    ['held-stopped', ({ stop }) => stop.abort()],
    ['held-closed', ({ client }) => void client.close()],
  ]) {
    const worker = await stalled(t, name);
    cause(worker);
    assert.deepEqual(await takeOver(t, name), firstAttempts(9, 40));

    worker.stop.abort();
    worker.resume.resolve();
    await worker.running;
    worker.thaw();
    assert.deepEqual([worker.seen, await isEmpty(queue(open(t, node), name))], [firstAttempts(1, 8), true]);
  }
});

test('a prefetched job does not start after a handler has blocked for too long', async (t) => {
  const { seen, running, stop, resume, pass } = await stalled(t, 'blocked');

  // No timer runs between these two, nor before the next job would start.
  pass(250);
  resume.resolve();
  for (let turn = 0; turn < 100; turn++) await undefined;
  assert.equal(seen.length, 8);

  await until(() => seen.length === 40);
  stop.abort();
  await running;
  assert.deepEqual(seen, firstAttempts(1, 40));
});

test('the prefetched jobs of a lost connection do not start, because another worker gets them', async (t) => {
  const link = await relay(t, node);
  const { client, seen, running, stop, resume, thaw } = await stalled(t, 'cut', {}, link);
  link.isDown = true;
  link.cut();
  await until(() => client.status.get().state !== 'connected');

  resume.resolve();
  await sleep(0);
  assert.equal(seen.length, 8);

  thaw();
  link.isDown = false;
  await until(() => isEmpty(queue(client, 'cut')));
  stop.abort();
  await running;
  assert.deepEqual(new Set(seen.map(([seq]) => seq)), new Set(range(41).slice(1)));
});

test('no job waits on its last attempt, even if JetStream has created the consumer', async (t) => {
  const client = open(t, node);
  const nats = await wsconnect({
    servers: node.url,
    wsFactory: async (url) => ({ socket: new WebSocket(url), encrypted: false }),
  });
  t.after(() => nats.close());

  const events = stream(client, 'foreign');
  await events.create();
  const config = { durable_name: 'twice', ack_policy: 'explicit', max_deliver: 2 };
  const created = await nats.request(
    '$JS.API.CONSUMER.CREATE.foreign.twice',
    JSON.stringify({ stream_name: 'foreign', config }),
    { timeout: 30_000 },
  );
  assert.equal(created.json().error, undefined);
  await Promise.all(range(10).map((number) => publishDurable(client, 'foreign.event', number)));

  // All ten fail together, so that their last attempts are due together.
  const [begun, seen] = [latch(), []];
  const fail = async ({ seq }) => {
    if (seq === 10) begun.resolve();
    await begun;
    throw new Retry(0);
  };
  await events.run('twice', fail, { concurrency: 10, maxJobs: 10 });

  freeze(t);
  const handler = async ({ seq, deliveries }) => {
    // The store has the jobs back before this write is done.
    await publishDurable(client, 'foreign.event', 'later');
    const waiting = (await heldJobs('foreign', '--consumer', 'twice')).filter((other) => other > seq && other <= 10);
    seen.push([seq, deliveries, waiting]);
  };
  await events.run('twice', handler, { maxJobs: 10 });
  assert.deepEqual(
    seen,
    range(10).map((index) => [index + 1, 2, []]),
  );
});
