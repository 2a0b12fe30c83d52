// Finds the tool for a task, prints its definition, and calls it: node agent.js [--server URL] TASK [ARGUMENT]
// A language model would write the JSON argument from that definition. Here you do.

import { parseArgs } from 'node:util';
import { connect, describe, find } from 'sinew';
import { WebSocket } from 'ws';

const { values, positionals } = parseArgs({ options: { server: { type: 'string' } }, allowPositionals: true });
const [task, argument] = positionals;
if (!task) throw new Error('usage: node agent.js [--server URL] TASK [ARGUMENT]');

const client = connect({ WebSocket, servers: values.server });
try {
  await client.ready();
  const [tool] = await find(client, task);
  if (!tool) throw new Error(`no tool fits the task "${task}"`);

  const { about, schema } = await describe(client, tool.name);
  console.log(JSON.stringify({ name: tool.name, description: about, parameters: schema.argument }));

  if (argument) await call(tool.name, schema, JSON.parse(argument));
} finally {
  await client.close();
}

/**
 * @param {string} name
 * @param {import('sinew').Schema} schema
 * @param {unknown} argument
 */
async function call(name, schema, argument) {
  if (schema.outputItem) {
    const items = client.callStream(name, argument, { timeout: 300_000, idleTimeout: 60_000 });
    for await (const item of items) process.stdout.write(item.text);
    console.log(`\nanswered by version ${items.answeredBy?.version}`);
  } else {
    const result = await client.call(name, argument, { timeout: 60_000, raw: true });
    console.log(`${result.text}\nanswered by version ${result.answeredBy?.version}`);
  }
}
