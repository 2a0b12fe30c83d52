// Shows one tile per source. `?server=ws://HOST:PORT` names the node, and `?levels=off` receives every message.

import { wsconnect } from '@nats-io/nats-core';

import { attend } from './attention.js';

const SOURCES = 300;
const options = new URLSearchParams(location.search);
const server = options.get('server') ?? 'ws://127.0.0.1:4700';
const status = document.getElementById('status');

function addTile(connection, subject) {
  const tile = document.querySelector('template').content.firstElementChild.cloneNode(true);
  const [title, pin, text, meter] = tile.querySelectorAll('h2, input, p, meter');
  title.textContent = subject;
  document.querySelector('main').append(tile);
  const callback = (error, message) => {
    if (error) title.textContent = `${subject}: ${error.message}`;
    else meter.value = text.firstChild.data = message.json().value;
  };
  if (options.get('levels') === 'off') {
    connection.subscribe(subject, { callback });
    pin.disabled = true;
  } else {
    const attention = attend(connection, tile, subject, callback);
    pin.addEventListener('change', () => attention.pin(pin.checked));
  }
}

async function showStatus(connection) {
  let connected = true;
  let before = 0;
  status.textContent = 'Connected';
  const timer = setInterval(() => {
    const { inMsgs } = connection.stats();
    status.textContent = connected ? `${(inMsgs - before) / 2} messages/s` : 'Reconnecting';
    before = inMsgs;
  }, 2000);
  for await (const { type } of connection.status()) {
    if (type === 'disconnect' || type === 'reconnect') connected = type === 'reconnect';
  }
  clearInterval(timer);
  status.textContent = 'Disconnected';
}

try {
  const connection = await wsconnect({ servers: server, name: 'wall', maxReconnectAttempts: -1 });
  for (let n = 0; n < SOURCES; n += 1) addTile(connection, `wall.${n}`);
  showStatus(connection);
} catch (error) {
  status.textContent = `Cannot connect to ${server}. Is a node running? ${error.message}`;
}
