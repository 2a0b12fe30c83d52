import type { Cancel } from './alarms.js';

export interface PageEvents {
  /** The page is unloaded, or goes into the back/forward cache. The application's listeners may still write. */
  readonly leaving: () => void;

  /** Those listeners have run. The back/forward cache takes no page with an open WebSocket. */
  readonly hide: () => void;
  readonly show: () => void;

  /** The connection may have died unnoticed, or a server may have become reachable. */
  readonly doubt: () => void;
}

export function isPage(): boolean {
  return typeof document !== 'undefined';
}

/** Follows the life of the page or worker. It does nothing on a platform without these events. */
export function watchPage({ leaving, hide, show, doubt }: PageEvents): Cancel {
  const stop = new AbortController();
  const on = (target: Partial<EventTarget>, type: string, listener: (event: Event) => void): void => {
    target.addEventListener?.(type, listener, { signal: stop.signal });
  };

  let isLeaving = false;
  const hideIfLeaving = (): void => {
    if (isLeaving) hide();
  };

  // A page that is left gets 'pagehide' and becomes hidden, in either order, and runs no timer after that. So the first
  // of these events puts this listener behind the application's listeners for the second.
  const afterListeners = (event: Event): void => {
    // Without the cache the browser closes the WebSocket itself, after even the listeners that were added later.
    if (document.hidden && (event as Partial<PageTransitionEvent>).persisted !== false) hideIfLeaving();
  };
  const listenLast = (type: string): void => {
    removeEventListener(type, afterListeners);
    on(globalThis, type, afterListeners);
  };

  on(globalThis, 'pagehide', () => {
    isLeaving = true;
    leaving();
    if (isPage()) listenLast('visibilitychange');

    // This is for platforms that imitate only some events of a page.
    setTimeout(hideIfLeaving);
  });
  on(globalThis, 'pageshow', () => {
    isLeaving = false;
    show();
  });
  on(globalThis, 'online', doubt);
  on(globalThis, 'offline', doubt);
  if (isPage()) {
    on(document, 'resume', doubt);
    on(document, 'freeze', hideIfLeaving);
    on(document, 'visibilitychange', () => {
      if (document.hidden) listenLast('pagehide');
      else doubt();
    });
  }

  return () => {
    stop.abort();
  };
}
