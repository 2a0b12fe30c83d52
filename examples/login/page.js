// Logs in at the provider, and connects to the node with the access token. The node decides what the user sees.
/* global ISSUER, NODE */

import { UserManager } from 'oidc-client-ts';
import { announce, connect, presence, retained } from 'sinew';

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

/**
 * @param {import('sinew').Client} client
 * @param {string} pattern
 */
async function follow(client, pattern) {
  try {
    for await (const event of client.subscribe(pattern).events()) {
      show(event.type === 'message' ? `${event.topic}: ${event.text}` : `Messages on ${pattern} may be missing here`);
    }
  } catch (error) {
    show(`Cannot subscribe to ${pattern}: ${error.message}`);
  }
}

/**
 * Keeps a table cell in step with a live view. The cell is dimmed while the view may be out of date.
 *
 * @template T
 * @param {HTMLElement} cell
 * @param {import('sinew').LiveView<T>} view
 * @param {(entry: T) => string} describe
 */
function bind(cell, view, describe) {
  view.subscribe((entries) => {
    cell.textContent = entries.error?.message ?? [...entries.values()].map(describe).join(', ');
    cell.classList.toggle('stale', entries.state !== 'live');
  });
}

/**
 * Shows who is in a room, and the room's pinned message, which is the retained value of its topic.
 *
 * @param {import('sinew').Client} client
 * @param {string} room
 */
function showRoom(client, room) {
  const row = document.querySelector('#rooms').insertRow();
  row.insertCell().textContent = room;

  // By name, a user with several tabs appears once. The login comes from the node, so no user can forge it.
  const members = presence(client, `${room}.`, { byName: true });
  bind(row.insertCell(), members, ({ login, metadata }) => (metadata.typing === 'yes' ? `${login} (typing)` : login));
  bind(row.insertCell(), retained(client, room), (message) => message.text);
}

/**
 * Makes the user present in a room, and tells the others whether the user is writing a message for it.
 *
 * @param {import('sinew').Client} client
 * @param {string} room
 * @param {string} name The user's name in this room.
 */
async function enter(client, room, name) {
  const me = await announce(client, name, { showLogin: true });
  const { topic, text } = document.forms.publish;

  // Every node learns of each update, so the page sends one for each change of the focus, and not for each key.
  const setTyping = (typing) => me.update({ typing }).catch((error) => show(`Cannot update ${name}: ${error.message}`));
  text.addEventListener('focus', () => topic.value === room && setTyping('yes'));
  text.addEventListener('blur', () => topic.value === room && setTyping('no'));
}

async function main() {
  if (new URLSearchParams(location.search).has('state')) {
    await users.signinCallback();
    history.replaceState(null, '', '/');
  }

  const user = await users.getUser();
  if (!user || user.expired) return users.signinRedirect();

  // The node has filled in {user} and a room for each group, so the page need not know how a name is escaped.
  const answer = await fetch(`${NODE}/whoami`, { headers: { authorization: `Bearer ${user.access_token}` } });
  if (!answer.ok) throw new Error(await answer.text());
  const { name, allowed } = await answer.json();
  const [own, ...rooms] = allowed.subscribe;

  // The client asks for the token before each connection, and again when half of the token's time is left.
  const client = connect({
    servers: NODE,
    async token() {
      // The node also refuses a token that has not expired, if the provider has withdrawn its key.
      const stored = await users.getUser();
      const isUsable = stored && !stored.expired && client.status.get().error?.code !== 'denied';
      return (isUsable ? stored : await users.signinSilent()).access_token;
    },
  });

  for (const pattern of allowed.subscribe) follow(client, pattern);

  for (const room of rooms) {
    const member = allowed.serve?.find((name) => name.startsWith(`${room}.`));
    showRoom(client, room);
    enter(client, room, member).catch((error) => show(`Cannot enter ${room}: ${error.message}`));
  }

  document.forms.publish.topic.value = own.replace(/>$/, 'notes');
  onSubmit(document.forms.subscribe, ({ pattern }) => follow(client, pattern));
  onSubmit(document.forms.publish, ({ topic, text, pin }) => {
    client.publishReported(topic, text || undefined, { retain: pin === 'on' }).catch((error) => show(`Cannot publish on ${topic}: ${error.message}`));
  });

  let connections = 0;
  client.status.subscribe(({ state, error }) => {
    if (state === 'connected') status.textContent = `Connected ${connections++ ? 'again ' : ''}as ${name}`;
    else status.textContent = error ? `Not connected: ${error.message}` : 'Connecting';
  });
}

main().catch((error) => (status.textContent = error.message));
