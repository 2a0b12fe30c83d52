// Sends a burst with MQTT.js from one node to another, in both protocol versions, and prints what arrives.
// Usage: node mqtt.js node|chromium TOPIC PUBLISHER_URL SUBSCRIBER_URL

import { createServer } from 'node:http';

/** Runs in Node or in the page, so it uses nothing but the global `mqtt`. */
async function exchange([topic, ...urls]) {
  const COUNT = 2000;
  const received = {};
  for (const protocolVersion of [4, 5]) {
    const connect = (url) => mqtt.connectAsync(url, { protocolVersion, reconnectPeriod: 0 }, false);
    const [publisher, subscriber] = await Promise.all(urls.map(connect));
    const numbers = (received[protocolVersion] = []);
    let isRouted = false;
    const complete = new Promise((resolve) => subscriber.on('message', (_, payload) => {
      isRouted = true;
      if (payload.length > 0 && numbers.push(Number(payload)) === COUNT) resolve();
    }));
    const name = `${topic}/${protocolVersion}`;
    await subscriber.subscribeAsync(name, { qos: 1 });
    while (!isRouted) await publisher.publishAsync(name, '', { qos: 2 });
    // This exceeds the node's Receive Maximum, which MQTT.js ignores.
    await Promise.all(Array.from({ length: COUNT }, (_, n) => publisher.publishAsync(name, String(n), { qos: 1 })));
    await complete;
    await Promise.all([publisher.endAsync(), subscriber.endAsync()]);
  }
  return received;
}

async function inNode(args) {
  globalThis.mqtt = (await import('mqtt')).default;
  return exchange(args);
}

async function inChromium(args) {
  const { chromium } = await import('playwright-core');
  const site = createServer((_, response) => response.end('<!doctype html>')).listen(0, '127.0.0.1');
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium' });
  try {
    const page = await browser.newPage();
    await page.goto(`http://127.0.0.1:${site.address().port}/`);
    await page.addScriptTag({ path: 'node_modules/mqtt/dist/mqtt.min.js' });
    return await page.evaluate(exchange, args);
  } finally {
    await browser.close();
    site.close();
  }
}

const [runtime, ...args] = process.argv.slice(2);
console.log(JSON.stringify(await (runtime === 'node' ? inNode(args) : inChromium(args))));
