// Measures the console on a large realm: `node scale.js SINEW [TOPICS RATE MESSAGES]`. Exit code 1 if an aim is missed.

import { once } from 'node:events';
import { connect } from 'node:net';

import { openBrowser, openPage, until } from './browser.js';
import { Mesh, pause } from './mesh.js';

const [sinew, ...sizes] = process.argv.slice(2);
const [topics = 100_000, rate = 50_000, messages = 10_000_000] = sizes.map(Number);
const SECONDS = 10;

let missed = false;
/** @param {string} name @param {number} value @param {number} aim @param {string} unit */
function judge(name, value, aim, unit) {
  missed ||= value > aim;
  console.log(`${value > aim ? 'FAIL' : 'PASS'}  ${name}: ${value.toFixed(0)} ${unit} (aim ${aim})`);
}

/** Publishes on all topics in turn, as a NATS client. Returns a function that stops, and gives the rate that it reached. */
async function publish(host) {
  const socket = connect(4222, host).on('data', (data) => data.includes('PING') && socket.write('PONG\r\n'));
  await once(socket, 'connect');
  // The nodes are killed after a failure, which this must not hide.
  socket.on('error', () => {});
  socket.write('CONNECT {"verbose":false}\r\n');
  const started = performance.now();
  let sent = 0;
  const timer = setInterval(() => {
    let lines = '';
    for (const due = (rate * (performance.now() - started)) / 1000; sent < due && !socket.writableNeedDrain; sent += 1) {
      lines += `PUB plant.line${Math.floor((sent % topics) / 1000)}.sensor${sent % 1000} 4\r\n${10 + (sent % 89)}.5\r\n`;
    }
    socket.write(lines);
  }, 10);
  return () => (clearInterval(timer), socket.destroy(), (1000 * sent) / (performance.now() - started));
}

const mesh = new Mesh(sinew);
const browser = await openBrowser();
try {
  await mesh.start(1, 'a');
  await mesh.start(2, 'a', ['--listen', `nats://${mesh.ip(2)}:4222`]);
  await mesh.start(3, 'a');
  const { page, context } = await openPage(browser, 'about:blank');
  const opening = async (name, selector) => {
    await page.goto('about:blank');
    const started = performance.now();
    await page.goto(`http://${mesh.ip(1)}:4700/#/${name}`);
    await page.locator(selector).first().waitFor({ timeout: 60_000 });
    return performance.now() - started;
  };
  await mesh.command(1, 'stream', 'create', 'big');
  await mesh.command(1, 'pub', 'big.one', 'x'.repeat(16), '--count', String(messages), '--level', 'durable');
  judge(`a stream of ${messages} messages opens`, await opening('streams/big', `#page td button:text-is("${messages}")`), 1000, 'ms');

  const stop = await publish(mesh.ip(2));
  await pause((1000 * topics) / rate + 1000);
  judge(`the first screen of ${topics} topics`, await opening('topics', '#page tbody tr'), 2000, 'ms');
  // The realm may list other topics too, such as the stream's.
  const lists = (least) => Number(/([\d,]+) topics\./.exec(document.body.innerText)?.[1].replaceAll(',', '')) >= least;
  await until(page, 'all topics are listed', lists, topics, 60_000);
  for (const name of ['plant', 'plant.line0']) await page.getByLabel(`Topics below ${name}`, { exact: true }).click();
  await page.locator('#page td .mono').first().waitFor();
  const network = await context.newCDPSession(page);
  let bytes = 0;
  network.on('Network.dataReceived', ({ dataLength }) => (bytes += dataLength));
  await network.send('Network.enable');
  await pause(SECONDS * 1000);
  // The live view's stream was open before, so it is measured apart, without compression.
  const frames = await fetch(`http://${mesh.ip(1)}:4700/live`, { headers: { 'accept-encoding': 'identity' } });
  const end = performance.now() + SECONDS * 1000;
  const counted = bytes;
  let live = 0;
  for await (const chunk of frames.body) {
    live += chunk.length;
    if (performance.now() > end) break;
  }
  judge(`received at ${stop().toFixed(0)} messages a second`, (counted + live) / SECONDS / 1000, 200, 'KB/s');
} catch (error) {
  console.error(await browser.contexts()[0]?.pages()[0]?.locator('#page').innerText(), `\n${mesh.lastWords()}`);
  throw error;
} finally {
  await browser.close();
  await mesh.end();
}
process.exit(missed ? 1 : 0);
