import type { Cancel } from './alarms.js';

// eslint-disable-next-line no-restricted-syntax -- each copy may have an event listener
const listeners = new WeakMap<AbortSignal, Set<() => void>>();

export function nothing(): void {
  // For callbacks that have nothing to do.
}

/**
 * Calls `listener` when the signal is aborted, unless it has been aborted already. All listeners of a signal share one
 * event listener, because Node.js warns of more than ten.
 */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): Cancel {
  if (!signal) return nothing;

  const known = listeners.get(signal);
  const all = known ?? new Set();
  if (!known) {
    listeners.set(signal, all);
    signal.addEventListener('abort', () => {
      for (const each of all) each();
    });
  }

  all.add(listener);
  return () => all.delete(listener);
}
