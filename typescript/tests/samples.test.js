// Compares the codec with the sample frames that the Rust tests write.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { EMPTY, Reader, utf8, Writer } from '../dist/wire/bytes.js';
import { readCallFrame, readGathered, writeCallFrame, writeHeld } from '../dist/wire/calls.js';
import { control, limit, readControl, refusal, refusedRun, writeControl } from '../dist/wire/control.js';
import { FrameSplitter } from '../dist/wire/frames.js';
import { peerId } from '../dist/wire/peer.js';
import * as runs from '../dist/wire/runs.js';
import * as streams from '../dist/wire/streams.js';
import { viewEvent, viewSource } from '../dist/wire/views.js';

const file = (path) => readFileSync(new URL(`../../${path}`, import.meta.url), 'utf8');
const samples = JSON.parse(file('crates/base/wire/tests/samples/frames.json'));

/** What the package never sends or receives. Every other sample must match. */
const UNUSED = {
  Control: ['NodeProof', 'Certificate', 'WatchNodes', 'Nodes', 'LeasesPaced'],
  StreamRequest: [
    ...['Update', 'Remove', 'Purge', 'Clear', 'RemoveConsumer', 'Fail'].map((name) => `Write ${name}`),
    ...['FetchPages', 'Requeue', 'Republish'],
  ],
  StreamResponse: ['Purged'],
};

const bytesOf = (hex) => new Uint8Array(Buffer.from(hex, 'hex'));
const bodyOf = (hex) => new Reader(bytesOf(hex), 5);
const idOf = (value) => (typeof value === 'string' ? BigInt(value) : value);
const camel = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());

function written(write) {
  const out = new Writer();
  write(out);
  return Buffer.from(out.take()).toString('hex');
}

/** The package calls a limit as the reference does, and the samples call it as the Rust code does. */
const limitNames = new Map(
  samples.filter(({ type }) => type === 'Limit').map(({ name, hex }) => [name, limit.read(new Reader(bytesOf(hex)))]),
);

/**
 * The scalars of a value, each with the name of its field, if it has one. The package nests its values less deeply
 * than Rust does, and names the members of tuples.
 */
function scalars(value, name = '') {
  if (value === null || value === undefined) return [];
  if (typeof value !== 'object') return [[name, String(value).toLowerCase().replaceAll('-', '')]];
  if ('secs' in value) return scalars(value.secs * 1000 + value.nanos / 1e6, name);
  if (value instanceof Uint8Array) return scalars([...value], name);
  if (Array.isArray(value)) {
    return value.length === 32 ? scalars(peerId(value), name) : value.flatMap((item) => scalars(item));
  }

  return Object.entries(value).flatMap(([key, item]) => {
    if (key === 'admin' || key === 'entries') return [];
    if (key === 'type') return scalars(item, name);
    if (/^[A-Z]/.test(key)) return [...scalars(key, name), ...scalars(item)];
    return scalars(key === 'limit' && typeof item === 'string' ? limitOf(item) : item, camel(key));
  });
}

function limitOf(name) {
  return name === 'OpenWrites' ? 'open writes' : (limitNames.get(name) ?? name);
}

function assertSame(own, sample) {
  const [ours, theirs] = [scalars(own), scalars(sample)];
  assert.deepEqual(ours.map(([, value]) => value).sort(), theirs.map(([, value]) => value).sort());

  const named = ours.map(String);
  for (const field of theirs.filter(([name]) => name !== '')) assert.ok(named.includes(String(field)), String(field));
}

function encodeHeaders(headers) {
  return bytesOf(
    written((out) => headers.forEach(([key, value]) => runs.writeHeader(out, utf8(key), Uint8Array.from(value)))),
  );
}

function encodeEntries(entries) {
  const write = (out, { id, headers, payload }) =>
    runs.writeEntry(out, { id, headers: encodeHeaders(headers), payload });
  return bytesOf(written((out) => entries.forEach((entry) => write(out, entry))));
}

function decodeEntries(bytes) {
  const entries = [];
  for (const from = new Reader(bytes); from.left > 0;) {
    const { id, headers, payload } = runs.readEntry(from);
    entries.push({
      id: [...id],
      headers: runs.readHeaders(headers).map(([key, value]) => [key, [...value]]),
      payload: [...payload],
    });
  }
  return entries;
}

function part(layout, rename = (value) => value) {
  return ({ value, hex }) => {
    const own = layout.read(new Reader(bytesOf(hex)));
    assertSame(own, rename(value));
    assert.equal(
      written((out) => layout.write(out, own)),
      hex,
    );
  };
}

const CHECKS = {
  Refusal: part(refusal),
  RefusedRun: part(refusedRun),
  Rejection: part(streams.rejection),
  StreamLimit: part(streams.streamLimit, (name) => name.replace('OpenWrites', 'open writes')),
  Start: part(streams.start),
  Verdict: part(streams.verdict),
  ViewSource: part(viewSource),
  ViewEvent: part(viewEvent),

  Limit({ name, hex }) {
    assert.ok(file('docs/reference/protocol.md').includes(`${bytesOf(hex)[0]} \`${limitNames.get(name)}\``));
  },

  Control({ value, hex }) {
    const own = control.read(bodyOf(hex));
    assertSame(own, value);
    assert.equal(
      written((out) => writeControl(out, own)),
      hex,
    );
  },

  Publish({ value, hex }) {
    const { flags, topic, first_seq, ttl_ms, deadline_ms, entries } = value;
    const header = { flags, topic: utf8(topic), firstSeq: idOf(first_seq), ttlMs: ttl_ms, deadlineMs: deadline_ms };
    const bytes = encodeEntries(entries);
    const write = (out) => {
      const start = runs.beginRun(out, header);
      runs.endRun(out.bytes(bytes), start, entries.length, bytes.length);
    };
    assert.equal(written(write), hex);
  },

  Deliver({ value, hex }) {
    const run = runs.readDeliveredRun(bodyOf(hex));
    for (const key of ['flags', 'topic', 'messages', 'first_seq', 'subscription', 'ack']) {
      assert.equal(String(run[camel(key)]), String(value[key]));
    }
    assert.deepEqual([...runs.publisherOf(run)], value.publisher);
    assert.deepEqual(decodeEntries(run.bytes.subarray(run.start)), value.entries);
  },

  Call({ value, hex }) {
    const [[type, fields]] = Object.entries(value);
    if (type === 'Notice')
      return assert.equal(
        written((out) => writeHeld(out, fields.Held.lease, fields.Held.slots)),
        hex,
      );

    const frame = { type };
    for (const [key, item] of Object.entries(fields)) {
      if (key === 'headers') frame.headers = encodeHeaders(item);
      else if (key === 'name') frame.name = utf8(item);
      else if (typeof item === 'boolean') frame.flags = Number(item);
      else frame[camel(key)] = Array.isArray(item) ? Uint8Array.from(item) : idOf(item);
    }
    assert.deepEqual(readCallFrame(bodyOf(hex)), type === 'Reply' ? { answeredBy: EMPTY, ...frame } : frame);
    assert.equal(
      written((out) => writeCallFrame(out, frame)),
      hex,
    );
  },

  GatheredItem({ value, hex }) {
    for (const [key, item] of Object.entries(readGathered(bytesOf(hex))))
      assert.equal(String(item), String(value[key]));
  },

  StreamRequest({ value, hex }) {
    const own = streams.request.read(new Reader(bytesOf(hex), 18));
    assertSame(own, JSON.parse(JSON.stringify(value.head).replace('"18446744073709551615"', 2 ** 64)));
    assert.equal(
      written((out) => streams.writeRequest(out, value.id, own, [encodeEntries(value.entries)])),
      hex,
    );
  },

  StreamResponse({ value, hex }) {
    const [id, own] = streams.readResponse(bodyOf(hex));
    assertSame(own, JSON.parse(JSON.stringify(value.head).replace('"18446744073709551615"', 2 ** 64)));
    assert.deepEqual([id, decodeEntries(own.entries)], [value.id, value.entries]);
  },
};

for (const type of new Set(samples.map((sample) => sample.type))) {
  test(`the samples of ${type} match`, () => {
    for (const sample of samples.filter((each) => each.type === type && !UNUSED[type]?.includes(each.name))) {
      try {
        CHECKS[type](sample);
      } catch (cause) {
        throw new Error(`${sample.name}: ${cause.message}`, { cause });
      }
    }
  });
}

const READERS = {
  Control: readControl,
  Deliver: runs.readDeliveredRun,
  Call: readCallFrame,
  StreamResponse: streams.readResponse,
};
const frames = samples.filter(({ type }) => type in READERS);

let seed = 1;
function random(below) {
  seed = (seed * 48_271) % 2_147_483_647;
  return seed % below;
}

test('frames are found wherever the messages of a WebSocket end', () => {
  const stream = bytesOf(frames.map(({ hex }) => hex).join(''));
  for (const longest of [1, 2, 7, 100, 5000]) {
    const found = [];
    const splitter = new FrameSplitter((kind, body) => found.push(written((out) => out.u8(kind).bytes(body.bytes()))));
    for (let at = 0; at < stream.length;) splitter.push(stream.subarray(at, (at += 1 + random(longest))));
    assert.deepEqual(
      found,
      frames.map(({ hex }) => hex.slice(8)),
    );
  }
});

test('a damaged frame is read or refused, and never hangs', () => {
  for (let round = 0; round < 20_000; round++) {
    const { type, hex } = frames[random(frames.length)];
    const body = bytesOf(hex).subarray(5);
    for (let changes = 1 + random(3); changes > 0; changes--) body[random(body.length)] = random(256);

    try {
      READERS[type](new Reader(body.subarray(0, body.length - random(2) * random(body.length))));
    } catch (error) {
      assert.ok(error instanceof RangeError, error);
    }
  }
});
