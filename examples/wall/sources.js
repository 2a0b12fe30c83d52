// 300 simulated sensors. Each publishes as often as somebody wants, at most at 20 Hz: `node sources.js [ws://HOST:PORT]`.

import { wsconnect } from '@nats-io/nats-core';
import { WebSocket } from 'ws';

const SOURCES = 300;
const FASTEST_MS = 50;

// Node.js has no WebSocket of its own before version 22.
globalThis.WebSocket ??= WebSocket;

function runSource(connection, number) {
  const subject = `wall.${number}`;
  let interval, timer;
  let last = -Infinity;
  let seq = 0;

  function schedule() {
    // Counting from the time at which the last sample was due keeps the rate exact.
    const due = Math.max(last + interval, performance.now());
    timer = setTimeout(() => {
      const value = Math.round(50 + 45 * Math.sin(Date.now() / 2000 + number));
      connection.publish(subject, JSON.stringify({ seq: (seq += 1), value }));
      last = due;
      schedule();
    }, Math.max(0, due - performance.now()));
  }

  connection.subscribe(`$demand.${subject}`, {
    callback(error, message) {
      if (error) return console.error(`${subject}: ${error.message}`);
      const [milliseconds, , nobody] = message.string().split(' ');
      interval = Math.max(Number(milliseconds), FASTEST_MS);
      clearTimeout(timer);
      if (!nobody) schedule();
    },
  });
}

const servers = process.argv[2] ?? 'ws://127.0.0.1:4700';
const connection = await wsconnect({ servers, name: 'wall sources', maxReconnectAttempts: -1 });
for (let number = 0; number < SOURCES; number += 1) runSource(connection, number);
await connection.flush();
console.log(`${SOURCES} sources are ready`);
