// Shows the page that the address names, such as `#/topics/sensors.kitchen`.

import { byId, say, set } from './dom.js';

/**
 * Builds a page of the console in `host`, until `signal` ends it. It may return a function that takes the names in the
 * address, now and whenever they change.
 * @typedef {(host: HTMLElement, signal: AbortSignal) => ((names: string[]) => void) | void} Page
 */

/** @param {...(string | number)} names the page, and what it shows */
export const address = (...names) => `#/${names.map(encodeURIComponent).join('/')}`;

/** @param {string} name */
function decode(name) {
  try {
    return decodeURIComponent(name);
  } catch {
    return name;
  }
}

let show = () => {};

/** Opens a page and focuses a field of it. @param {string} page @param {string} selector */
export function go(page, selector) {
  location.hash = address(page);
  show();
  const fields = /** @type {HTMLElement[]} */ ([...document.querySelectorAll(selector)]);
  fields.find((field) => field.checkVisibility())?.focus();
}

/** @param {Record<string, Page>} pages those that replace the parts of the HTML @param {string} first */
export function makePages(pages, first) {
  const links = /** @type {HTMLAnchorElement[]} */ ([...byId('pages').children]).filter((link) => !link.hidden);
  const host = byId('page');
  let [current, ending, navigate] = ['', new AbortController(), undefined];
  show = () => {
    if (current && location.hash === '#main') return;
    const [asked, ...names] = location.hash.slice(2).split('/').map(decode);
    const isKnown = links.some((link) => link.hash === address(asked));
    const page = isKnown ? asked : first;
    if (page !== current) {
      ending.abort();
      [current, ending] = [page, new AbortController()];
      for (const link of links) {
        set(link, 'aria-current', link.hash === address(page) ? 'page' : null);
        if (link.hash === address(page)) say(byId('title'), link.firstChild.textContent.trim());
      }
      for (const part of /** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll('[data-pages]'))) {
        part.hidden = page in pages || !part.dataset.pages.split(' ').includes(page);
      }
      host.replaceChildren();
      host.hidden = !(page in pages);
      navigate = pages[page]?.(host, ending.signal);
      scrollTo(0, 0);
    }
    navigate?.(isKnown ? names.filter(Boolean) : []);
  };
  addEventListener('hashchange', show);
  show();
}
