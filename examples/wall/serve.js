// Bundles the page's script and serves the page to this host: `node serve.js [PORT]`.

import { fileURLToPath } from 'node:url';
import { context } from 'esbuild';

const absWorkingDir = fileURLToPath(new URL('.', import.meta.url));
const bundle = await context({ absWorkingDir, entryPoints: ['wall.js'], bundle: true, format: 'esm', outfile: 'bundle.js', write: false });
const { port } = await bundle.serve({ servedir: absWorkingDir, host: '127.0.0.1', port: Number(process.argv[2] ?? 8000) });
console.log(`http://127.0.0.1:${port}/`);
