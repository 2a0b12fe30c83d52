// Asks for a login of the access list, if the node wants one.

import { byId, say } from '../dom.js';
import { get, hasLogin, me, setLogin } from './api.js';
import { card, field, form, h, note, report } from './ui.js';

/** Returns once the node accepts this browser. */
export async function logIn() {
  const isAsked = location.hash === '#/login';
  if (isAsked) history.replaceState(null, '', './');
  Object.assign(me, isAsked ? await ask() : await get('/whoami').catch(ask));
  const button = byId('account');
  button.hidden = !me.access_list;
  say(button, hasLogin() ? `Log out ${me.name ?? ''}` : 'Log in');
  button.addEventListener('click', () => {
    if (!hasLogin()) history.replaceState(null, '', '#/login');
    setLogin(null);
    location.reload();
  });
  return me;
}

/** @param {import('./api.js').Failure} [failure] why the node has not accepted this browser */
function ask(failure) {
  const isRefused = failure?.status === 401;
  const reason = isRefused ? hasLogin() && `Your login is no longer accepted: ${failure.message}` : failure?.message;
  if (isRefused) setLogin(null);
  const user = h('input', { name: 'user', autocomplete: 'username', autocapitalize: 'none', required: '' });
  const password = h('input', { name: 'password', type: 'password', autocomplete: 'current-password', required: '' });
  const others = [...document.querySelectorAll('[data-pages], #pages, .about, .title')];
  for (const part of others) part.classList.add('behind-login');
  return new Promise((loggedIn) => {
    const submit = async () => {
      const bytes = new TextEncoder().encode(`${user.value.trim()}:${password.value}`);
      setLogin(`Basic ${btoa(String.fromCharCode(...bytes))}`);
      const answer = await get('/whoami').catch((error) => {
        setLogin(null);
        throw error;
      });
      for (const part of others) part.classList.remove('behind-login');
      loggedIn(answer);
    };
    const hint = note('An operator creates a login with ', h('code', {}, 'sinew grant NAME --secret'), '.');
    const fields = form('Log in', submit, [field('User', user), field('Password', password)]);
    if (reason) report(fields.querySelector('[role=status]'), () => Promise.reject(new Error(reason)));
    const box = card(h('h1', {}, 'Log in'), fields, hint);
    box.classList.add('login');
    byId('page').replaceChildren(box);
    byId('page').hidden = false;
    user.focus();
  });
}
