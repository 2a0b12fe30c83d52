// Logs in at the provider, and connects to the node with the access token. The node decides what the user sees.
/* global ISSUER, NODE */

import { tokenAuthenticator, wsconnect } from '@nats-io/nats-core';
import { UserManager } from 'oidc-client-ts';

const MAX_LINES = 100;

const users = new UserManager({ authority: ISSUER, client_id: 'page', redirect_uri: `${location.origin}/`, scope: 'openid topics' });
const status = document.querySelector('#status');
const log = document.querySelector('#log');

function show(text) {
  log.prepend(Object.assign(document.createElement('li'), { textContent: text }));
  log.children[MAX_LINES]?.remove();
}

function onSubmit(form, act) {
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    act(Object.fromEntries(new FormData(form)));
  });
}

async function main() {
  if (new URLSearchParams(location.search).has('state')) {
    await users.signinCallback();
    history.replaceState(null, '', '/');
  }

  let user = await users.getUser();
  if (!user || user.expired) return users.signinRedirect();
  users.events.addUserLoaded((renewed) => (user = renewed));

  // The node has filled in {user} and a room for each group, so the page need not know how a name is escaped.
  const answer = await fetch(`${NODE}/whoami`, { headers: { authorization: `Bearer ${user.access_token}` } });
  if (!answer.ok) throw new Error(await answer.text());
  const { name, allowed } = await answer.json();
  const [own, ...rooms] = allowed.subscribe;

  // A connection ends with its token, and the next one takes the newest.
  const authenticator = tokenAuthenticator(() => user.access_token);
  const nats = await wsconnect({ servers: NODE.replace('http', 'ws'), authenticator, ignoreAuthErrorAbort: true, maxReconnectAttempts: -1 });
  const callback = (error, message) => error || show(`${message.subject}: ${message.string()}`);
  for (const pattern of allowed.subscribe) nats.subscribe(pattern, { callback });
  await nats.flush();

  document.forms.publish.topic.value = own.replace(/>$/, 'notes');
  document.querySelector('#rooms').textContent = rooms.join(' ') || 'none';
  onSubmit(document.forms.publish, ({ topic, text }) => nats.publish(topic, text));
  onSubmit(document.forms.subscribe, ({ pattern }) => nats.subscribe(pattern, { callback }));
  status.textContent = `Connected as ${name}`;

  for await (const event of nats.status()) {
    if (event.type === 'error') show(event.error.message);
    if (event.type === 'reconnect') status.textContent = `Connected again as ${name}`;
    if (event.type === 'disconnect') {
      status.textContent = 'Reconnecting';
      await users.signinSilent().catch((error) => show(error.message));
    }
  }
}

main().catch((error) => (status.textContent = error.message));
