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
  const on = (target: Partial<EventTarget>, type: string, listener: () => void, once = false): void => {
    target.addEventListener?.(type, listener, { signal: stop.signal, once });
  };

  let isLeaving = false;
  const hideIfLeaving = (): void => {
    if (isLeaving) hide();
  };

  // A page that is left runs no timer any more. After 'pagehide' it becomes hidden, unless it is hidden already, and is
  // then frozen for the cache. Without the cache, the browser closes the WebSocket itself.
  on(globalThis, 'pagehide', () => {
    isLeaving = true;
    leaving();

    // A listener that is added only now runs after those of the application.
    on(globalThis, 'visibilitychange', hideIfLeaving, true);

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
      if (!document.hidden) doubt();
    });
  }

  return () => {
    stop.abort();
  };
}
