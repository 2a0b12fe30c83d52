// Subscribes at a rate that follows the user's attention. Needs a nats.js connection to a Sinew node.

/** The interval of each level. */
export const LEVELS = { high: '100ms', medium: '500ms', low: '2s', none: 'pause' };

/** The level stays high for this long after the pointer leaves, so that a passing pointer does not make a source flap. */
const HOLD_MS = 2000;

/**
 * Subscribes to `subject` for an element, and calls `callback(error, message)` as nats.js does.
 *
 * The level is none while the page is hidden. Otherwise it is high while the element is hovered, focused or pinned,
 * medium while it is in view, and low when it is not. `element.dataset.attention` holds the level.
 *
 * Returns `{ pin(on), close() }`.
 */
export function attend(connection, element, subject, callback, levels = LEVELS) {
  const state = { hovered: element.matches(':hover'), focused: element.matches(':focus-within') };
  let current, subscription, hold;

  function level() {
    if (document.hidden) return 'none';
    if (state.hovered || state.focused || state.pinned) return 'high';
    return state.inView ? 'medium' : 'low';
  }

  function update(change) {
    Object.assign(state, change);
    if (level() === current || closed.signal.aborted || connection.isClosed()) return;
    element.dataset.attention = current = level();
    // Subscribing first keeps the pattern in place, so the node has nothing to announce to the other nodes.
    const previous = subscription;
    subscription = connection.subscribe(`$every.${levels[current]}.${subject}`, { callback });
    previous?.unsubscribe();
  }

  function hover(hovered) {
    clearTimeout(hold);
    if (hovered) update({ hovered });
    else hold = setTimeout(update, HOLD_MS, { hovered });
  }

  const closed = new AbortController();
  const on = (target, type, listener) => target.addEventListener(type, listener, { signal: closed.signal });
  on(element, 'pointerenter', () => hover(true));
  on(element, 'pointerleave', () => hover(false));
  on(element, 'focusin', () => update({ focused: true }));
  on(element, 'focusout', (event) => update({ focused: element.contains(event.relatedTarget) }));
  on(document, 'visibilitychange', () => update());
  // The observer reports the initial position too, which makes the first subscription.
  const observer = new IntersectionObserver((entries) => update({ inView: entries.at(-1).isIntersecting }));
  observer.observe(element);

  return {
    pin: (pinned) => update({ pinned }),
    close() {
      closed.abort();
      observer.disconnect();
      clearTimeout(hold);
      subscription?.unsubscribe();
      delete element.dataset.attention;
    },
  };
}
