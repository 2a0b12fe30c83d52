// Streams that last: the limit on silence, the sender, and items that were taken and not sent.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AppError, lookupReport, open as openCall, serve } from 'sinew';
import { aborted, all, latch, Node, open, range, take, texts, until } from './nodes.js';

const node = await new Node().start();

function pair(t) {
  return [open(t, node), open(t, node)];
}

async function* echo({ items }) {
  for await (const item of items) {
    if (item.text === 'fail') throw new AppError(500);
    yield item;
  }
}

/** Returns a function that lets time pass for the clients. Their timers ring when the next message arrives. */
function mockClock(t) {
  const real = performance.now.bind(performance);
  let ahead = 0;
  t.mock.method(performance, 'now', () => real() + ahead);
  return (time) => (ahead += time);
}

test('a stream that stays silent is cancelled, even before its first item', async (t) => {
  const [caller, provider] = pair(t);
  const signals = [];
  await serve(provider, 'stalls', ({ signal }) => (signals.push(signal), aborted(signal)), { endless: true });
  const silent = { code: 'timed-out', executed: 'maybe', message: 'stalls: the provider has sent nothing for 50 ms' };

  for (const endless of [false, true]) {
    await assert.rejects(all(caller.callStream('stalls', 0, { idleTimeout: 50, timeout: 60_000, endless })), silent);
  }
  await assert.rejects(all(caller.gather('stalls', 0, { idleTimeout: 50, timeout: 60_000 })), silent);
  await until(() => signals.length > 0 && signals.every((signal) => signal.aborted));
  assert.throws(() => caller.callStream('stalls', 0, { idleTimeout: 0 }), { code: 'invalid-argument' });
  await assert.rejects(caller.call('stalls', 0, { idleTimeout: 50 }), {
    code: 'invalid-argument',
    message: /idleTimeout/,
  });
});

test('silence counts only while the program waits, and anew after each item', async (t) => {
  const [caller, provider] = pair(t);
  await serve(provider, 'echo.slowly', echo, { endless: true });
  const call = openCall(caller, 'echo.slowly', { endless: true, idleTimeout: 3_600_000 });
  await call.send('accepted');
  await take(call, 1);

  const skip = mockClock(t);
  const pass = async (time) => {
    for (const step of [time, 1000]) {
      skip(step);
      await lookupReport(caller, 'echo.slowly', { timeout: 60_000 });
    }
  };

  for (const text of ['a', 'b', 'c']) {
    const next = call.next();
    await pass(2_000_000);
    await call.send(text);
    assert.equal((await next).value.text, text);
    await pass(4_000_000);
  }

  await Promise.all([assert.rejects(call.next(), { code: 'timed-out', message: /has sent nothing/ }), pass(3_600_000)]);
});

test('a sender sends in order, waits for a provider, and survives an invalid item', async (t) => {
  const [caller, provider] = pair(t);
  const call = openCall(caller, 'echo.late', { patient: true, timeout: 60_000 });
  const items = ['42', '', 7, new Uint8Array([255]), 'b'.repeat(300_000), ...range(500)];
  const sending = Promise.all(items.map((item) => call.send(item)));
  await assert.rejects(call.send(new Set()), { code: 'invalid-argument' });
  const finishing = call.finish();
  await assert.rejects(call.send('late'), /after finish/);

  await assert.rejects(caller.call('echo.late'), { code: 'no-provider' });
  await serve(provider, 'echo.late', echo);
  const [answers] = await Promise.all([all(call), sending, finishing]);
  assert.deepEqual([answers.map((answer) => answer.value()), caller.warnings], [items, []]);
});

test('a sender fails for each item that it has not sent, and closing it cancels the call', async (t) => {
  const [caller, provider] = pair(t);
  await serve(provider, 'echo.fails', echo);
  const failed = openCall(caller, 'echo.fails');
  await failed.send('fail');
  await assert.rejects(all(failed), { appCode: 500 });
  for (const sending of [failed.send('next'), failed.finish()]) {
    await assert.rejects(sending, ({ code, executed, cause }) => code + executed + cause.appCode === 'closedno500');
  }

  const begun = latch();
  await serve(provider, 'deaf', ({ signal }) => (begun.resolve(signal), aborted(signal)));
  const call = openCall(caller, 'deaf');
  const sending = Promise.allSettled(['fits', 'x'.repeat(1 << 20), 'waits'].map((item) => call.send(item)));
  const signal = await begun;
  await call.close();
  assert.deepEqual(
    (await sending).map(({ reason }) => reason?.code),
    [undefined, 'closed', 'closed'],
  );
  await aborted(signal);
  assert.deepEqual(caller.warnings, []);
});

test('an item that was taken from a source and not sent causes a warning', async (t) => {
  const [caller, provider] = pair(t);
  await serve(provider, 'echo.source', echo);
  await serve(provider, 'first', async ({ items }) => texts(await take(items, 1)));
  const losses = () => caller.warnings.splice(0).map(({ code, message }) => `${code} ${message.split(',')[0]}`);
  const loss = (name) => [`lagged ${name}: an item was taken from the source and not sent`];

  // The source is waiting when the call ends.
  const reading = latch();
  async function* readings() {
    yield 'fail';
    yield await reading;
  }
  await assert.rejects(all(caller.exchange('echo.source', readings())), { appCode: 500 });
  assert.deepEqual(losses(), []);
  reading.resolve(1);
  await until(() => caller.warnings.length > 0);
  assert.deepEqual(losses(), loss('echo.source'));

  // The item waits for credit, or the call reaches no provider.
  const items = ['small', 'x'.repeat(4 << 20)];
  assert.deepEqual([await caller.upload('first', items.values()), losses()], [['small'], loss('first')]);
  await assert.rejects(caller.upload('nobody', ['small'].values()), { code: 'no-provider' });
  assert.deepEqual(losses(), loss('nobody'));

  await caller.upload('first', items);
  await all(caller.exchange('echo.source', items.values()));
  assert.deepEqual(losses(), []);
});
