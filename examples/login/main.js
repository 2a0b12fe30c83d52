// Serves the page and the provider to this host.

import { createServer } from 'node:http';
import process from 'node:process';
import { newKey, provider, servePage } from './servers.js';

const issuer = 'http://127.0.0.1:9000';
const page = await servePage(8000, issuer, process.argv[2] ?? 'http://127.0.0.1:4700');
createServer(provider(issuer, page, [newKey()])).listen(9000, '127.0.0.1', () => console.log(page));
