// The form that calls a service, for one result or for a stream of answers.

import { count, latency } from '../format.js';
import { counted } from '../problems.js';
import { path, send } from './api.js';
import { bytesOf, editor, headersOf, preview, viewer } from './payload.js';
import { button, card, field, fill, form, h, table } from './ui.js';

/** The answers of a stream that stay on the page. */
const KEPT = 100;

/** A deadline covers the whole stream, so that of a plain call would cut most streams short. */
const STREAM_TIMEOUT = '5m';

/** The headers in which a failure travels. */
const LABELS = new Map([['nats-service-error', 'Error'], ['nats-service-error-code', 'Error code']]);

/** Yields the objects of a response in JSON lines, as many at a time as have arrived. @param {Response} response */
async function* batches(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (rest + chunk.value).split('\n');
    rest = lines.pop();
    yield lines.map((line) => JSON.parse(line));
  }
}

/** @param {string} name @param {AbortSignal} signal */
export function callCard(name, signal) {
  const [message, reply] = [editor('Request'), viewer()];
  const [version, streamed] = [h('select'), h('input', { type: 'checkbox' })];
  const open = (row) => (answers.choose(row.number), reply.show(bytesOf(row)));
  const answers = table(
    'Answers',
    [
      ['Number', (row) => button(String(row.number), () => open(row))],
      ['Answer', (row) => preview({ ...row, size: bytesOf(row).length }), 'fill'],
    ],
    (row) => row.number,
  );

  let running = new AbortController();
  signal.addEventListener('abort', () => running.abort());
  const stop = button('Stop', () => running.abort());
  stop.hidden = true;

  /** @param {Response} response @param {() => string} took */
  const readResult = async (response, took) => {
    const headers = Object.entries(headersOf(response)).map(([key, value]) => [LABELS.get(key) ?? key, value]);
    reply.show(new Uint8Array(await response.arrayBuffer()), Object.fromEntries(headers));
    if (!response.ok) throw new Error(`The service failed after ${took()}.`);
    return `Answered in ${took()}.`;
  };

  /** @param {Response} response @param {() => string} took */
  const readStream = async (response, took) => {
    let [rows, total, end] = [[], 0, undefined];
    for await (const batch of batches(response)) {
      end ??= batch.find((one) => one.event);
      rows = [...rows, ...batch.filter((one) => !one.event).map((one) => ({ ...one, number: (total += 1) }))].slice(-KEPT);
      answers.show(rows);
    }
    const got = `${counted(total, 'answer')} in ${took()}`;
    if (end?.event === 'end') return `${got}.${total > KEPT ? ` These are the last ${count(KEPT)}.` : ''}`;
    throw new Error(`The stream failed after ${got}: ${end?.error ?? 'the connection broke'}${end?.payload ? `: ${end.payload}` : ''}`);
  };

  const call = async () => {
    const [started, isStream] = [performance.now(), streamed.checked];
    const took = () => latency((performance.now() - started) * 1000);
    const request = message.request({ version: version.value, stream: isStream, timeout: isStream && STREAM_TIMEOUT });
    fill(calling.querySelector('[role=status]'));
    reply.show(null);
    answers.show([]);
    answers.choose(undefined);
    running = new AbortController();
    stop.hidden = !isStream;
    try {
      const response = await send('POST', path('req', name), { ...request, also: [502], signal: running.signal });
      return await (isStream && response.ok ? readStream : readResult)(response, took);
    } catch (error) {
      if (running.signal.aborted) return `Stopped after ${took()}.`;
      throw error;
    } finally {
      stop.hidden = true;
    }
  };

  const versionField = field('Version', version);
  /** @param {(string | null)[]} all the providers' versions */
  const showVersions = (all) => {
    // The chosen version stays without a provider, or the next call would silently go to another version.
    const chosen = version.value;
    const offered = [...new Set([...all, chosen])].filter(Boolean).sort();
    fill(version, h('option', { value: '' }, 'any'), ...offered.map((one) => h('option', { value: one }, one)));
    version.value = chosen;
    versionField.hidden = offered.length === 0;
  };

  // Only a schema tells whether a procedure streams, and not every provider has one. So the user has the last word.
  let [schemas, isUsersChoice] = [[], false];
  /** @param {{ version: string | null, schema: any }[]} [all] */
  const suggestStream = (all = schemas) => {
    schemas = all;
    const called = all.filter((one) => !version.value || one.version === version.value);
    if (!isUsersChoice) streamed.checked = called.some(({ schema }) => schema?.output_item !== undefined);
  };
  streamed.addEventListener('change', () => (isUsersChoice = true));
  version.addEventListener('change', () => suggestStream());

  const calling = form('Call', call, [...message.fields, versionField], stop, h('label', { class: 'check' }, streamed, 'Call it as a stream'));
  return { element: card(h('h2', {}, 'Call it'), calling, answers.element, reply.element), showVersions, suggestStream };
}
