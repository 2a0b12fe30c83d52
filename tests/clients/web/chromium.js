// nats.js, fetch and EventSource in a page: node chromium.js HTTP_URL HTTP_URL HTTP_URL
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { fileURLToPath } from "node:url";
import { buildSync } from "esbuild";
import { chromium } from "playwright-core";
import { EXPECTED } from "./nats-scenario.js";

const nodes = process.argv.slice(2);
const sockets = nodes.map((url) => url.replace("http", "ws"));
const contents = `export { wsconnect } from "@nats-io/nats-core"; export { scenario } from "./nats-scenario.js";`;
const stdin = { contents, resolveDir: fileURLToPath(new URL(".", import.meta.url)) };
const [script] = buildSync({ stdin, bundle: true, globalName: "app", write: false }).outputFiles;

const site = createServer((_, response) => response.end("<!doctype html>")).listen(0, "127.0.0.1");
await once(site, "listening");
const executablePath = process.env.CHROMIUM ?? "/usr/bin/chromium";
const browser = await chromium.launch({ executablePath, args: ["--no-proxy-server", "--host-resolver-rules=MAP other.example 127.0.0.1"] });
try {
  const page = await browser.newPage();
  await page.goto(`http://localhost:${site.address().port}`);
  await page.addScriptTag({ content: script.text });
  assert.deepEqual(await page.evaluate((servers) => app.scenario(app.wsconnect, servers, "page"), sockets), EXPECTED);

  const message = await page.evaluate(async (nodes) => {
    const event = new Promise((resolve) => (new EventSource(`${nodes[2]}/sub/events.**`).onmessage = resolve));
    const request = { method: "POST", body: "two\n\nlines", headers: { "Msg-Needs": "a preflight" } };
    while ((await fetch(`${nodes[0]}/pub/events.a?require-subscribers`, request)).status === 404);
    return JSON.parse((await event).data);
  }, nodes);
  assert.deepEqual([message.topic, message.payload, message.headers.needs], ["events.a", "two\n\nlines", "a preflight"]);

  await page.goto(`http://other.example:${site.address().port}`);
  const open = (url) => new Promise((done) => Object.assign(new WebSocket(url), { onopen: () => done(true), onerror: () => done(false) }));
  assert.equal(await page.evaluate(open, sockets[0]), false, "a foreign page gets no WebSocket");
  await page.evaluate((url) => fetch(url, { method: "POST", body: "x", mode: "no-cors" }).catch(() => {}), `${nodes[0]}/pub/foreign?retain`);
  assert.equal((await fetch(`${nodes[0]}/last/foreign`)).status, 404, "a foreign page cannot publish");
} finally {
  await browser.close();
  site.close();
}
