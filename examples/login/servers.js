// The page's server, and an OpenID provider for trying it out, which accepts any name with any password.

import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { fileURLToPath } from 'node:url';
import { context } from 'esbuild';
import Provider from 'oidc-provider';

const COOKIE_KEY = randomUUID();

/** The groups of each user, which the provider puts into the access token. */
export const GROUPS = new Map([
  ['anna', ['/sales']],
  ['ben', ['/sales', '/support']],
]);

export function newKey() {
  const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  return { ...privateKey.export({ format: 'jwk' }), kid: randomUUID() };
}

/** A handler of HTTP requests. The first of the keys signs. */
export function provider(issuer, page, keys) {
  const client = { client_id: 'page', token_endpoint_auth_method: 'none', grant_types: ['authorization_code', 'refresh_token'], redirect_uris: [page] };

  // Without a resource server, the access token would be opaque.
  const resourceIndicators = {
    defaultResource: () => 'urn:sinew',
    useGrantedResource: () => true,
    getResourceServerInfo: () => ({ scope: 'topics', audience: 'sinew', accessTokenFormat: 'jwt' }),
  };

  return new Provider(issuer, {
    clients: [client],
    clientBasedCORS: (_, origin) => origin === new URL(page).origin,
    cookies: { keys: [COOKIE_KEY] },
    extraTokenClaims: (_, token) => ({ groups: GROUPS.get(token.accountId) ?? [] }),
    features: { resourceIndicators },
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub }) }),
    issueRefreshToken: () => true,
    jwks: { keys },
    ttl: { AccessToken: 600, IdToken: 600, Interaction: 600, Grant: 86_400, RefreshToken: 86_400, Session: 86_400 },
  }).callback();
}

/** Bundles and serves the page, and returns its address. */
export async function servePage(port, issuer, node) {
  const absWorkingDir = fileURLToPath(new URL('.', import.meta.url));
  const define = { ISSUER: JSON.stringify(issuer), NODE: JSON.stringify(node) };
  const bundle = await context({ absWorkingDir, define, entryPoints: ['page.js'], bundle: true, format: 'esm', outfile: 'bundle.js', write: false });

  const served = await bundle.serve({ servedir: absWorkingDir, host: '127.0.0.1', port });
  return `http://127.0.0.1:${served.port}/`;
}
