// A node with an access list, the tokens of its identity provider, and the password of the login `backend`.

import { generateKeyPairSync, sign } from 'node:crypto';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { Node, path, sinew } from './nodes.js';

const { publicKey, privateKey } = generateKeyPairSync('ed25519');

export function token(sub, seconds) {
  const claims = { iss: 'https://issuer.invalid', aud: 'sinew', sub, exp: Math.ceil(Date.now() / 1000) + seconds };
  const signed = [{ alg: 'EdDSA' }, claims]
    .map((part) => Buffer.from(JSON.stringify(part)).toString('base64url'))
    .join('.');
  return `${signed}.${sign(null, Buffer.from(signed), privateKey).toString('base64url')}`;
}

async function securedNode() {
  // The realm must name its first node's port before that node starts.
  const probe = createServer();
  await once(probe.listen(0, '127.0.0.1'), 'listening');
  const address = `127.0.0.1:${probe.address().port}`;
  await once(probe.close(), 'close');

  const node = new Node('--listen', `quic://${address}`);
  await sinew('realm', 'new', 'plant', '--at', address, '--dir', 'secrets', '--no-wait');
  await sinew('realm', 'join', 'secrets/join', '--data-dir', node.name);
  await node.start();
  await sinew('realm');

  const key = publicKey.export({ type: 'spki', format: 'pem' }).replaceAll('\n', '');
  const lines = [
    'roles.user = { publish = ["open.>"], subscribe = ["open.>"], call = ["who", "open.>"], serve = ["open.>"] }',
    `issuers.acme = { issuer = "https://issuer.invalid", audience = "sinew", role = "user", keys = ["${key}"] }`,
  ];
  writeFileSync(path('list'), [await sinew('acl'), ...lines, ''].join('\n'));
  await sinew('acl', 'apply', 'list', '--yes');
  return node;
}

export const node = await securedNode();
export const { secret: password } = JSON.parse(
  await sinew('grant', 'backend', '--secret', '--everything', '--yes', '--json'),
);
