// Receives frames as server-sent events, and tracks the connection's state.

/** Frames come every half second. */
const STALE_MS = 2500;
/** Reconnect after this long without a frame. */
const DEAD_MS = 10_000;
const FIRST_RETRY_MS = 500;
const LAST_RETRY_MS = 8000;
/** A hidden tab disconnects after this long, to spare the node and the browser's few connections per host. */
const UNSEEN_MS = 60_000;

/**
 * Calls `onFrame(frame)` for each frame and `onState(state, detail)` for each change: `connecting`, `live`, `stale`,
 * `offline`, `full` (too many viewers), `token` (not allowed), `unseen`, `version`.
 */
export function follow(onFrame, onState, locate) {
  let source = null;
  let heard = 0;
  let retry = FIRST_RETRY_MS;
  let timer = 0;
  let state = '';

  const enter = (next, detail = '') => {
    if (next === state && next !== 'stale') return;
    state = next;
    onState(next, detail);
  };

  const close = () => {
    source?.close();
    source = null;
    clearTimeout(timer);
  };

  const again = (after = retry) => {
    retry = Math.min(retry * 2, LAST_RETRY_MS);
    timer = setTimeout(open, after);
  };

  const failed = async () => {
    close();
    const status = await why(locate);
    if (status === 401 || status === 403) enter('token');
    else if (status === 503) enter('full');
    else enter('offline');
    if (!document.hidden || state !== 'unseen') again();
  };

  async function open() {
    close();
    heard = performance.now();
    if (state === '' || state === 'unseen') enter('connecting');
    const url = await locate().catch(() => null);
    if (!url) return failed();
    close();
    source = new EventSource(url);
    source.onerror = failed;
    source.addEventListener('frame', (event) => {
      heard = performance.now();
      retry = FIRST_RETRY_MS;
      const frame = JSON.parse(event.data);
      if (frame.v !== 1) return enter('version', String(frame.v));
      enter('live');
      onFrame(frame);
    });
  }

  setInterval(() => {
    if (!source) return;
    const silent = performance.now() - heard;
    if (silent > DEAD_MS) open();
    else if (silent > STALE_MS && state === 'live') enter('stale');
  }, 500);
  watchSight(
    () => {
      close();
      enter('unseen');
    },
    () => {
      if (state === 'unseen') open();
    },
  );
  open();
}

/** `EventSource` hides the HTTP status, so repeat the request to get it. Returns 0 without a response. */
async function why(locate) {
  const stop = new AbortController();
  const limit = setTimeout(() => stop.abort(), 3000);
  try {
    return (await fetch(await locate(), { signal: stop.signal, headers: { accept: 'text/event-stream' } })).status;
  } catch (error) {
    return error.status ?? 0;
  } finally {
    clearTimeout(limit);
    stop.abort();
  }
}

function watchSight(gone, back) {
  let timer = 0;
  document.addEventListener('visibilitychange', () => {
    clearTimeout(timer);
    if (document.hidden) timer = setTimeout(gone, UNSEEN_MS);
    else back();
  });
}
