// Dead letters: read one, and requeue or drop it.

import { address } from '../pages.js';
import { get, may, path, send } from './api.js';
import { bytesOf, preview, viewer } from './payload.js';
import { bar, button, card, detail, facts, link, note, pager, poll, report, search, split, status, table, when } from './ui.js';

/** @type {import('../pages.js').Page} */
export function dead(host, signal) {
  const [outcome, done, pages] = [status(), status(), pager(() => refresh(), ['Newer', 'Older'])];
  const stream = search('Only this queue or stream', () => pages.reset());
  const origin = (row) => row.topic.split('.').slice(1);
  const list = table(
    'Dead letters',
    [
      ['Letter', (row) => link(`Number ${row.seq}`, address('dead', origin(row)[0], row.seq))],
      ['From', (row) => origin(row)[0]],
      ['Consumer', (row) => origin(row)[1], 'extra'],
      ['Payload', preview, 'fill'],
      ['Attempts', (row) => String(row.attempts ?? ''), 'num extra'],
      ['Last error', (row) => row.error, 'fill extra'],
      ['Given up', (row) => when(row.time), 'num wide'],
    ],
    (row) => row.seq,
  );
  const refresh = poll(signal, 3000, outcome, async () => {
    const page = await get('/dead', { stream: stream.value.trim(), before: pages.start(), limit: 50, preview: 120 }, signal);
    list.show(page.messages);
    pages.show(page.next);
    if (page.messages.length > 0) return;
    if (page.next) return 'These were all dealt with. There are older ones.';
    if (!may('subscribe', `$dead.${stream.value.trim() || '*'}.*`)) return 'There is no dead letter here that you may read.';
    return stream.value.trim() ? `No dead letters from ${stream.value.trim()}.` : 'No dead letters. A job or message that fails too often ends up here.';
  });

  const open = (pane, [name, seq], ending) => {
    const [payload, problem] = [viewer(), status()];
    const box = detail(`Dead letter ${seq}`, address('dead'), problem);
    const close = (method, url, text, query = {}) =>
      report(problem, async () => {
        await send(method, url, { query });
        await report(done, async () => text);
        location.hash = address('dead');
        await refresh();
      });
    pane.append(box);
    report(problem, async () => {
      const [letter] = (await get('/dead', { before: Number(seq) + 1, limit: 1 }, ending)).messages;
      if (letter?.seq !== Number(seq)) return 'It was requeued or dropped, or has expired.';
      const own = Object.entries(letter.headers).filter(([key]) => !['Sinew-Attempts', 'Sinew-Error'].includes(key));
      payload.show(bytesOf(letter), Object.fromEntries(own));
      const isJob = letter.source_topic.startsWith('$queue.');
      const requeue = button('Requeue', () => close('POST', path('dead', seq, 'requeue'), `Dead letter ${seq} is back in ${name}.`), 'primary');
      const republish = button('Republish', () => close('POST', path('dead', seq, 'requeue'), `Dead letter ${seq} is stored again.`, { republish: true }));
      const drop = () => confirm(`Drop dead letter ${seq}?`) && close('DELETE', path('dead', seq), `Dead letter ${seq} is dropped.`);
      const mayReturn = may('publish', letter.source_topic);
      const from = link(name, address(isJob ? 'queues' : 'streams', name));
      const figures = { From: from, Topic: !isJob && letter.source_topic, 'Number there': String(letter.source_seq), 'Given up': when(letter.time) };
      const cause = facts({ Attempts: String(letter.attempts ?? ''), 'Last error': letter.error });
      problem.before(facts(figures), cause, payload.element, bar(mayReturn && requeue, mayReturn && !isJob && republish, may('manage', name) && button('Drop', drop, 'danger')));
      if (mayReturn && !isJob) problem.before(note('Requeue returns it to its consumer alone, from format 7 of the store on. Republish stores it again, for every consumer.'));
    });
  };
  const navigate = split(host, signal, card(bar(stream), done, list.element, pages.element, outcome), open, 'even');
  return (names) => {
    if (names.length === 1) [stream.value] = names;
    list.choose(Number(names[1]));
    navigate(names.length > 1 ? names : []);
  };
}
