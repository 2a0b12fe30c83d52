// The application under test. It has no code for reconnecting or resuming, and writes down what it is told.

import { connect, serve } from 'sinew';
import { bucket, read } from 'sinew/store';

const options = {
  servers: new URLSearchParams(location.search).getAll('server'),
  token: async () => (await fetch('/token', { cache: 'no-store' })).text(),
};
const client = connect({ ...options, name: 'page' });
const seen = { stored: [], live: [], statuses: [], lifecycle: [], longestPause: 0 };

/** Keeps the number of each message, and each notice of a gap, until the feed ends or `isEnough` holds. */
async function record(feed, list, isEnough = () => false) {
  for await (const event of feed.events()) {
    if (event.type === 'message') list.push(parseInt(event.text));
    else list.push(event);

    if (isEnough(list.at(-1))) break;
  }
  return list;
}

/** A component that opens all kinds of things, and returns at once. With `shared` it uses the page's client. */
function mount(shared) {
  const unmounted = new AbortController();
  const { signal } = unmounted;
  const own = shared ? client : connect({ ...options, name: 'component' });
  const component = { live: [], stored: [], unmounted };

  const ignoreUnmount = (error) => {
    if (!signal.aborted) throw error;
  };
  component.ended = Promise.all([
    record(own.subscribe('live.ticks', { signal }), component.live),
    record(read(own, 'orders.ticks', { signal }), component.stored),
    serve(own, 'tab.title', () => document.title, { signal }).catch(ignoreUnmount),
  ]);

  if (!shared) signal.addEventListener('abort', () => own.close());
  return component;
}

/** Saves a draft and says goodbye in the events of leaving. These listeners come after those of the client. */
function saveOnLeaving(name) {
  const save = ({ type }) => {
    client.publish(`left.${name}.${type}`);
    bucket(client, 'drafts').put(`${name}.${type}`, 'my text').catch(() => {});
  };

  addEventListener('pagehide', save, { once: true });
  if (!document.hidden) addEventListener('visibilitychange', save, { once: true });
}

client.status.subscribe(({ state, error }) => seen.statuses.push({ state, error: error?.message }));
record(read(client, 'orders.ticks'), seen.stored);
record(client.subscribe('live.ticks'), seen.live);

addEventListener('pageshow', (event) => seen.lifecycle.push(event.persisted ? 'restored' : 'loaded'));
document.addEventListener('freeze', () => seen.lifecycle.push('frozen'));

let lastTick = Date.now();
setInterval(() => {
  seen.longestPause = Math.max(seen.longestPause, Date.now() - lastTick);
  lastTick = Date.now();
}, 200);

Object.assign(globalThis, { client, seen, mount, bucket, read, record, saveOnLeaving });
