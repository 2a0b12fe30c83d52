// The Node.js part of benches/sdks/arrays: ADDRESS. Prints the median seconds of an echo of 4 MB, as bytes and as an array.

import { connect, serve } from 'sinew';
import { NdArray, readArrays } from 'sinew/arrays';
import { WebSocket } from 'ws';

const WARM_UP = 10;
const ROUNDS = 60;

const caller = connect({ WebSocket, servers: process.argv[2] });
const provider = connect({ WebSocket, servers: process.argv[2] });
await serve(provider, 'node.bytes', (request) => request.payload);
await serve(provider, 'node.array', (request) => readArrays(request, 'float32'));

const array = new NdArray(Float32Array.from({ length: 1e6 }, Math.random), [1000, 1000]);
const bytes = new Uint8Array(array.data.buffer);

/** @param {() => Promise<Uint8Array | Float32Array>} call */
async function time(call) {
  const begun = performance.now();
  if ((await call()).byteLength !== bytes.length) throw new Error('wrong result');
  return (performance.now() - begun) / 1e3;
}

const [ofBytes, ofArrays] = /** @type {[number[], number[]]} */ ([[], []]);
for (let round = 0; round < WARM_UP + ROUNDS; round++) {
  ofBytes.push(await time(async () => (await caller.call('node.bytes', bytes, { raw: true })).payload));
  ofArrays.push(
    await time(async () => readArrays(await caller.call('node.array', array, { raw: true }), 'float32').data),
  );
}

/** @param {number[]} times */
const median = (times) => times.slice(WARM_UP).sort((one, other) => one - other)[ROUNDS / 2];
console.log(JSON.stringify({ bytes: median(ofBytes), array: median(ofArrays) }));
await Promise.all([caller.close(), provider.close()]);
