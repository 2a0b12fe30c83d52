// nats.js over TCP: node node.js NATS_URL NATS_URL
import assert from "node:assert/strict";
import { webcrypto } from "node:crypto";
import { connect } from "@nats-io/transport-node";
import { EXPECTED, scenario } from "./nats-scenario.js";

// Node 18 lacks this global.
globalThis.crypto ??= webcrypto;
assert.deepEqual(await scenario(connect, process.argv.slice(2), "node"), EXPECTED);
