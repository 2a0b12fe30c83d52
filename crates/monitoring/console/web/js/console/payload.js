// Shows a payload as JSON, text, hex or image, and takes one from a form.

import { bytes as size } from '../format.js';
import { bar, button, facts, field, fill, h } from './ui.js';

const [MAX_TEXT, MAX_HEX] = [200_000, 4096];

/** The first bytes of the images that can hold no script. */
const IMAGES = { 'image/png': '\x89PNG', 'image/jpeg': '\xff\xd8\xff', 'image/gif': 'GIF8', 'image/webp': 'RIFF' };

/** @param {any} message a message or a key, as the API has them @returns {Uint8Array<ArrayBuffer>} */
export function bytesOf({ payload, payload_b64, value, value_b64 }) {
  const encoded = payload_b64 ?? value_b64;
  if (encoded === undefined) return new TextEncoder().encode(payload ?? value ?? '');
  return Uint8Array.from(atob(encoded), (letter) => letter.charCodeAt(0));
}

/** One line for a table. @param {any} message */
export function preview(message) {
  const text = message.payload ?? message.value;
  if (text) return h('span', { class: 'mono' }, text);
  const kind = imageType(bytesOf(message)) ? 'image' : 'binary';
  return h('span', { class: 'muted' }, message.deleted ? 'deleted' : text === '' ? 'empty' : `${kind}, ${size(message.size)}`);
}

/** @param {Uint8Array} bytes */
function imageType(bytes) {
  const start = String.fromCharCode(...bytes.subarray(0, 12));
  const type = Object.keys(IMAGES).find((one) => start.startsWith(IMAGES[one]));
  return type === 'image/webp' && !start.endsWith('WEBP') ? undefined : type;
}

/** Returns `null` unless it is UTF-8. @param {Uint8Array} bytes */
export function textOf(bytes) {
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return null;
  }
}

/** Indents JSON by its tokens, because parsing would round large numbers. `null` for other text. @param {string} text */
export function indented(text) {
  try {
    if (typeof JSON.parse(text) !== 'object') return null;
  } catch {
    return null;
  }
  let depth = 0;
  const line = () => `\n${'  '.repeat(Math.min(depth, 40))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    depth += Number(token === '{' || token === '[') - Number(token === '}' || token === ']');
    if (['{', '[', ','].includes(token)) return token + line();
    if (token === '}' || token === ']') return line() + token;
    return token === ':' ? ': ' : token.trim();
  });
}

/** @param {Uint8Array} bytes */
function hex(bytes) {
  const lines = [];
  for (let at = 0; at < Math.min(bytes.length, MAX_HEX); at += 16) {
    const row = [...bytes.subarray(at, at + 16)];
    const letters = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '.')).join('');
    const digits = row.map((byte) => byte.toString(16).padStart(2, '0')).join(' ');
    lines.push(`${at.toString(16).padStart(4, '0')}  ${digits.padEnd(47)}  ${letters}`);
  }
  return lines.join('\n') + (bytes.length > MAX_HEX ? '\n…' : '');
}

/** Keeps the chosen form when the payload changes. */
export function viewer() {
  const [tabs, content, headerList] = [h('div', { class: 'tabs grow' }), h('div'), h('div')];
  const length = h('span', { class: 'muted' });
  const element = h('div', { class: 'payload', hidden: '' }, bar(tabs, length), content, headerList);
  let [bytes, chosen] = [null, ''];
  const draw = () => {
    const [type, text] = [imageType(bytes), textOf(bytes)];
    const json = text?.length <= MAX_TEXT ? indented(text) : null;
    const forms = [type && 'Image', json && 'JSON', text !== null && 'Text', 'Hex'].filter(Boolean);
    const shown = forms.includes(chosen) ? chosen : forms[0];
    const tab = (name) => {
      const one = button(name, () => ((chosen = name), draw()));
      one.setAttribute('aria-pressed', name === shown);
      return one;
    };
    fill(tabs, ...forms.map(tab));
    fill(length, size(bytes.length));
    if (shown === 'Image') {
      const image = h('img', { alt: 'The payload', src: URL.createObjectURL(new Blob([bytes], { type })) });
      for (const end of ['load', 'error']) image.addEventListener(end, () => URL.revokeObjectURL(image.src));
      return content.replaceChildren(image);
    }
    const whole = shown === 'Hex' ? hex(bytes) : shown === 'JSON' ? json : text.slice(0, MAX_TEXT);
    fill(content, h('pre', { tabindex: '0' }, whole, shown === 'Text' && text.length > MAX_TEXT && '…'));
  };
  /** @param {Uint8Array<ArrayBuffer> | null} payload @param {object} headers */
  const show = (payload, headers = {}) => {
    element.hidden = !payload;
    if (!payload) return;
    fill(headerList, facts(Object.fromEntries(Object.entries(headers).map(([key, all]) => [key, [all].flat().join(', ') || '–']))));
    if (bytes?.length === payload.length && payload.every((byte, at) => byte === bytes[at])) return;
    bytes = payload;
    draw();
  };
  return { element, show };
}

/** The message headers of a response. @param {Response} response */
export function headersOf(response) {
  const all = [...response.headers].filter(([name]) => /^(msg-|content-type$|correlation-id$|traceparent$|tracestate$)/.test(name));
  // The browser makes a letter of each byte, but the node sends UTF-8.
  const decoded = (value) => textOf(Uint8Array.from(value, (letter) => letter.charCodeAt(0))) ?? value;
  return Object.fromEntries(all.map(([name, value]) => [name.replace(/^msg-/, ''), decoded(value)]));
}

/** The fields for a payload and its headers. @param {string} label */
export function editor(label) {
  const text = h('textarea', { rows: '3', spellcheck: 'false' });
  const headers = h('textarea', { rows: '1', spellcheck: 'false', placeholder: 'KEY=VALUE, one on each line' });
  let [given, shown] = [[], ''];
  /** Fills the fields. @param {string} content @param {Record<string, string | string[]>} [all] the headers */
  const show = (content, all = {}) => {
    given = Object.entries(all).flatMap(([name, values]) => [values].flat().map((value) => `${name}=${value}`));
    [text.value, headers.value, headers.rows] = [content, given.join('\n'), Math.min(8, given.length || 1)];
    shown = text.value;
  };
  /** Whether the user has changed the fields since `show`. */
  const isEdited = () => text.value !== shown || headers.value !== given.join('\n');
  /** As bytes, so that the browser adds no `Content-Type`. */
  const request = (query = {}) => ({
    body: new TextEncoder().encode(text.value),
    query: { ...query, header: headers.value.split('\n').map((line) => (given.includes(line) ? line : line.trim())) },
  });
  return { text, show, isEdited, fields: [field(label, text), field('Headers', headers)], request };
}
