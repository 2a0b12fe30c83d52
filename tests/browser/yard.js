// A second realm, open and without streams, whose nodes the console's checks may kill.

import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';

/**
 * Starts three nodes, and kills the third. A frame lists a lost node for a minute, which passes during the other checks.
 * Call this before `securedRealm`, which puts its secrets into the environment.
 * @param {import('./mesh.js').Mesh} mesh
 */
export async function yardWithoutOneNode(mesh) {
  const [env, ip] = [{ ...process.env }, (i) => mesh.ip(20 + i)];
  const start = (i) =>
    mesh.startWith(`node-yard-${i}`, [
      ...['--realm', 'yard', '--set', `name=yard-${i}`, '--data-dir', join(mesh.directory, `yard-${i}.data`)],
      ...['--admin', `${ip(i)}:4600`, '--listen', `quic://${ip(i)}:4400`, '--listen', `http://${ip(i)}:4700`],
      ...['--mesh', `/ip4/${ip(i)}/tcp/4500`, '--bootstrap', `/ip4/${ip(1)}/tcp/4500`],
    ]);
  const nodes = [await start(1), ...(await Promise.all([2, 3].map(start)))];

  // Only a node that has been a member can be missing.
  const admin = `http://${ip(1)}:4600`;
  let frames = '';
  for await (const text of (await fetch(`${admin}/api/v1/live`, { signal: AbortSignal.timeout(60_000) })).body.pipeThrough(new TextDecoderStream())) {
    frames += text;
    if (frames.includes('yard-2') && frames.includes('yard-3')) break;
  }
  nodes[2].kill('SIGKILL');

  const forget = (name) => promisify(execFile)(mesh.sinew, ['forget', name, '--realm', 'yard', '--admin', `${ip(1)}:4600`], { env });
  return { admin, console: `http://${ip(1)}:4700`, nodes, forget };
}
