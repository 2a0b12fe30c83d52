// Runs the agent of examples/model against its worker. It needs a python3 that has the package sinew.

import assert from 'node:assert/strict';
import { execFile, execFileSync, spawn } from 'node:child_process';
import { cpSync, mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { Node, path } from '../nodes.js';

const root = fileURLToPath(new URL('../..', import.meta.url));
const example = join(root, '../examples/model');
const cwd = path('agent');

mkdirSync(join(cwd, 'node_modules'), { recursive: true });
for (const file of ['agent.js', 'package.json']) cpSync(join(example, 'node', file), join(cwd, file));
symlinkSync(root, join(cwd, 'node_modules/sinew'));
for (const name of ['ws', '@types']) symlinkSync(join(root, 'node_modules', name), join(cwd, 'node_modules', name));

const node = await new Node().start();
const env = { ...process.env, SINEW_SERVER: node.tls, SINEW_CONTEXT: 'none' };
const worker = spawn('python3', [join(example, 'python/worker.py')], { env, stdio: ['ignore', 'pipe', 'inherit'] });
after(() => worker.kill('SIGKILL'));
assert.equal((await createInterface(worker.stdout)[Symbol.asyncIterator]().next()).value, 'serving stand-in-1');

/** Returns the tool's definition, and the other lines of the output. */
async function agent(...args) {
  const { stdout } = await promisify(execFile)(process.execPath, ['agent.js', '--server', node.url, ...args], { cwd });
  const [tool, ...lines] = stdout.trimEnd().split('\n');
  return [JSON.parse(tool), lines];
}

test('the agent has the right types', () => {
  const options = '--strict --checkJs --allowJs --noEmit --skipLibCheck --module nodenext --target es2022'.split(' ');
  execFileSync(join(root, 'node_modules/.bin/tsc'), [...options, 'agent.js'], { cwd, stdio: 'inherit' });
});

test('the agent finds a tool, reads its schema and calls it', async () => {
  const [tool, lines] = await agent('the vector of a text', '{"text": "a"}');
  assert.deepEqual([tool.name, tool.description], ['model.embed', 'Computes the embedding vector of a text']);
  assert.deepEqual(tool.parameters.$defs.Document.required, ['text']);
  assert.deepEqual(JSON.parse(lines[0]), [0, 0, 0, 1, 0, 0, 0, 0]);
  assert.equal(lines[1], 'answered by version stand-in-1');
});

test('the agent learns from the schema that a tool streams', async () => {
  const [tool, lines] = await agent('answer in a chat', '{"messages": ["to be"], "max_tokens": 3}');
  assert.equal(tool.name, 'model.generate');
  assert.deepEqual(tool.parameters.$defs.Chat.required, ['messages']);
  assert.deepEqual(lines, ['to be to ', 'answered by version stand-in-1']);
});

test('the agent fails if no tool fits', () => assert.rejects(agent('bake bread'), { stderr: /no tool fits/ }));
