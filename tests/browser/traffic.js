// The traffic of the checks: topics that are heard, one that is not, calls that succeed and calls that fail.

const FOREVER = '100000000';

/** Starts the clients and returns the subscriber that a check will suspend. */
export async function traffic(mesh, hostile) {
  const ready = /ready|serv/i;
  await mesh.client(2, 'sub-sensors', ['sub', 'sensors.>', '--settle', '--json'], ready);
  await mesh.client(3, 'sub-orders', ['sub', 'orders.*', '--settle'], ready);
  await mesh.client(4, 'sub-all', ['sub', 'sensors.kitchen.*', 'orders.created', '--settle'], ready);
  await mesh.client(5, 'sub-thinned', ['sub', 'meters.>', '--every', '1s', '--settle'], ready);
  const stalled = await mesh.client(2, 'sub-stalled', ['sub', 'load.stalled', '--buffer', '200', '--settle'], ready);
  // The sleep paces the caller below. Without it the calls take all the CPU time that the browser needs.
  for (const node of [2, 5]) {
    const flags = ['--exec', 'read n; sleep 0.2; echo $((n * n))', '--about', 'Multiplies a number by itself'];
    await mesh.client(node, `serve-${node}`, ['serve', 'math.square', ...flags], ready);
  }
  await mesh.client(3, 'serve-hostile', ['serve', hostile.procedure, '--about', `Greets ${hostile.region}`], ready);
  const publish = (node, topic, rate, ...more) =>
    mesh.client(node, `pub-${topic.length}`, [
      'pub',
      topic,
      'x'.repeat(64),
      '--count',
      FOREVER,
      '--rate',
      String(rate),
      ...more,
    ]);
  await publish(1, 'sensors.kitchen.temp', 120);
  await publish(1, 'sensors.roof.wind', 40, '--level', 'acked');
  await publish(3, 'sensors.garden.rain', 25);
  await publish(4, 'orders.created', 60);
  // Flows against the orders, so that one link has traffic in both directions.
  await publish(3, 'sensors.kitchen.light', 15);
  await publish(5, 'orders.paid', 20, '--level', 'acked');
  await publish(2, 'meters.power', 20);
  await publish(2, 'nobody.listens', 10);
  await publish(1, hostile.topic, 15);
  await mesh.client(4, 'call', ['call', 'math.square', '7', '--count', FOREVER, '--parallel', '2']);
  await failing(mesh);
  return { stalled };
}

/** Starts the publisher that overwhelms the suspended subscriber. Its traffic takes half a core. */
export function flood(mesh) {
  return mesh.client(1, 'pub-load', ['pub', 'load.stalled', 'x'.repeat(8192), '--count', FOREVER, '--rate', '400']);
}

/** Calls a procedure without a provider, restarting the command each time it exits. */
async function failing(mesh) {
  const child = await mesh.client(3, 'call-nobody', ['call', 'nobody.provides', '--deadline', '300ms']);
  child.once('exit', () => {
    if (mesh.processes.size > 0) setTimeout(() => failing(mesh), 300).unref();
  });
}

/** Creates a stream, a bucket, and a queue with three waiting jobs. */
export async function store(mesh) {
  await mesh.command(2, 'stream', 'create', 'invoices', '--topics', 'invoices.>', '--replicas', '5');
  await mesh.command(1, 'pub', 'invoices.new', 'x'.repeat(64), '--count', '120', '--level', 'durable');
  await mesh.command(1, 'kv', 'put', 'settings/currency', 'EUR');
  for (const job of ['a', 'b', 'c']) await mesh.command(1, 'queue', 'push', 'thumbnails', job);
}
