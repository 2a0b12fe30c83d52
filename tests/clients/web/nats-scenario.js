// What an application does with nats.js, in Node or in a browser.
import { headers } from "@nats-io/nats-core";

export const EXPECTED = { reply: "HELLO", city: "Zürich", sizes: [0, 1, 500000], noResponders: true };

/** Subscribes at the second server, and publishes at the first. */
export async function scenario(connect, servers, subject) {
  const [client, responder] = await Promise.all(servers.slice(0, 2).map((server) => connect({ servers: server })));
  const news = responder.subscribe(`${subject}.*`, { max: EXPECTED.sizes.length });
  const callback = (_, message) => message.respond(message.string().toUpperCase(), { headers: message.headers });
  responder.subscribe(subject, { queue: "workers", callback });

  const options = { timeout: 30000, headers: headers() };
  options.headers.set("City", EXPECTED.city);
  const ask = (subject) =>
    client.request(subject, "hello", options).catch((error) => (error.isNoResponders?.() ? null : Promise.reject(error)));
  let reply = null;
  // There are no responders until the first node knows the subscriptions.
  while (reply === null) reply = await ask(subject);

  for (const size of EXPECTED.sizes) client.publish(`${subject}.news`, new Uint8Array(size));
  const sizes = [];
  for await (const message of news) sizes.push(message.data.length);
  const noResponders = (await ask("nobody")) === null;
  await Promise.all([client.drain(), responder.drain()]);
  return { reply: reply.string(), city: reply.headers.get("City"), sizes, noResponders };
}
