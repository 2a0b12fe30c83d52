// Requests to the node's HTTP API. The login is kept for this tab only, and never in a cookie.

const KEY = 'sinew-login';

/** The answer of `/whoami`. */
export const me = { name: null, admin: false, access_list: false, allowed: null };

let authorization = null;
try {
  authorization = sessionStorage.getItem(KEY);
} catch {
  // Without storage the login lasts until the page is loaded again.
}

export const hasLogin = () => authorization !== null;

/** @param {string | null} header */
export function setLogin(header) {
  authorization = header;
  try {
    if (header === null) sessionStorage.removeItem(KEY);
    else sessionStorage.setItem(KEY, header);
  } catch {
    // As above.
  }
}

export class Failure extends Error {
  /** @param {number} status 0 without a response @param {string} text */
  constructor(status, text) {
    super(text);
    this.status = status;
  }
}

/** @param {...(string | number)} names */
export const path = (...names) => `/${names.map(encodeURIComponent).join('/')}`;

/**
 * Fails unless the status is a success, or one of `also`.
 * @param {string} method
 * @param {string} url
 * @param {{ query?: object, body?: BodyInit, headers?: object, also?: number[], signal?: AbortSignal }} options
 */
export async function send(method, url, { query = {}, body, headers = {}, also = [], signal } = {}) {
  const pairs = Object.entries(query).flatMap(([name, values]) => [values].flat().map((value) => [name, value]));
  const search = new URLSearchParams(pairs.filter(([, value]) => ![undefined, null, '', false].includes(value)));
  const all = { ...headers, ...(authorization && { authorization }) };
  // With credentials, the browser would answer a 401 with a dialog of its own.
  const request = fetch(search.size ? `.${url}?${search}` : `.${url}`, { method, body, headers: all, signal, credentials: 'omit' });
  const response = await request.catch(() => Promise.reject(new Failure(0, 'the node does not answer')));
  if (response.ok || also.includes(response.status)) return response;
  if ([401, 403].includes(response.status) && url !== '/whoami') checkLogin();
  const { error } = await response.json().catch(() => ({}));
  throw new Failure(response.status, error ?? `the node answered with status ${response.status}`);
}

/**
 * If the login was revoked or changed, or has lost a permission, starts the page again. That removes all data. A login
 * that is no longer accepted gets the form with the reason.
 */
function checkLogin() {
  get('/whoami').then(
    (now) => hasLostPermission(now) && location.reload(),
    (error) => error.status === 401 && location.reload(),
  );
}

/** @param {typeof me} now */
function hasLostPermission({ admin, allowed }) {
  if (me.admin && !admin) return true;
  if (!allowed || !me.access_list) return false;
  return !me.allowed || Object.entries(me.allowed).some(([verb, patterns]) => patterns.some((it) => !allowed[verb].includes(it)));
}

/** @param {string} url @param {object} [query] @param {AbortSignal} [signal] @returns {Promise<any>} */
export async function get(url, query, signal) {
  const stale = /^\/(streams\/[^/]+\/messages$|kv\/|dead$)/.test(url);
  const body = await (await send('GET', url, { query: { ...query, stale }, signal })).json();
  if (/^\/(streams|kv|dead)/.test(url)) showUnconfirmed(body.stale === true);
  return body;
}

/** @param {boolean} isShown */
export const showUnconfirmed = (isShown) => document.getElementById('unconfirmed')?.toggleAttribute('hidden', !isShown);

/** @param {string} pattern @param {string} topic */
export function matches(pattern, topic) {
  const [wanted, tokens] = [pattern.split('.'), topic.split('.')];
  if (topic.startsWith('$') && !pattern.startsWith('$')) return false;
  const fits = wanted.every((token, at) => at < tokens.length && ['*', '>', tokens[at]].includes(token));
  return fits && (wanted.at(-1) === '>' || wanted.length === tokens.length);
}

/** Whether to offer an action. The node decides whether it is allowed. @param {string} verb @param {string} name */
export function may(verb, name) {
  // `manage` also takes the start of a name, as in `billing*`.
  const starts = (pattern) => /[^.]\*$/.test(pattern) && name.startsWith(pattern.slice(0, -1));
  return !me.allowed || me.allowed[verb].some((pattern) => matches(pattern, name) || starts(pattern));
}

/** Whether to offer an action on a name that the user has yet to type. @param {string} verb @param {string} [under] its first tokens */
export function maySome(verb, under) {
  const tokens = under?.split('.') ?? [];
  const fits = (pattern) => matches(pattern, [...tokens, ...pattern.split('.').slice(tokens.length)].join('.')) || matches(pattern, `${under}.>`);
  return !me.allowed || me.allowed[verb].some((pattern) => (under ? fits(pattern) : !pattern.startsWith('$')));
}

/** @type {import('../problems.js').MayOpen} */
export function mayOpen(page, name) {
  if (page === 'dead') return maySome('subscribe', name ? `$dead.${name}` : '$dead');
  return page !== 'services' || may('call', name);
}
