// Runs the tests that the given files register with Deno.test, and reports on them as batch.py describes.
// `deno test` cannot select tests by a list, and takes a test that skips itself for one that passed.
import process from "node:process";
import { pathToFileURL } from "node:url";

type Body = (context: typeof steps) => unknown;

// These two use hosts on the internet.
const OMITTED = ["jsmsg - acks", "objectstore - hashtests"];

const steps = {
  async step(_name: string, body: Body): Promise<boolean> {
    await body(steps);
    return true;
  },
};

function emit(event: Record<string, string>): void {
  Deno.writeTextFileSync(Deno.env.get("SUITE_LOG")!, `\n@@event ${JSON.stringify(event)}\n`, { append: true });
}

// The client leaves connections and timers behind after a failure, so the remaining tests get a new process.
function failed(error: unknown): never {
  const first = error instanceof AggregateError ? error.errors[0] : error;
  emit({ outcome: "failed", reason: String(first), detail: Deno.inspect(error) });
  Deno.exit(1);
}

const tests = new Map<string, Body>();
for (const file of Deno.args) {
  const test = (first: string | { name: string; fn: Body }, second: Body) => {
    const { name, fn: body } = typeof first === "string" ? { name: first, fn: second } : first;
    if (OMITTED.includes(name)) return;
    let unique = `${file}::${name}`;
    while (tests.has(unique)) unique += " (again)";
    tests.set(unique, body);
  };
  Object.defineProperty(Deno, "test", { value: test, configurable: true });
  await import(pathToFileURL(file).href);
}

const selection = Deno.env.get("SUITE_TESTS");
if (selection === undefined) {
  for (const found of tests.keys()) emit({ found });
  Deno.exit(0);
}

// A test skips itself by printing a line and returning.
let skipped: string | undefined;
const write = process.stdout.write.bind(process.stdout);
process.stdout.write = (text: string | Uint8Array) => {
  // deno-lint-ignore no-control-regex
  skipped ??= String(text).match(/skipping[^\x1b]*/)?.[0];
  return write(text);
};
addEventListener("unhandledrejection", (event) => failed(event.reason));
addEventListener("error", (event) => failed(event.error));

const wanted = new Set(JSON.parse(Deno.readTextFileSync(selection)));
for (const [start, body] of tests) {
  if (!wanted.has(start)) continue;
  emit({ start });
  skipped = undefined;
  try {
    await body(steps);
  } catch (error) {
    failed(error);
  }
  emit(skipped ? { outcome: "skipped", reason: skipped } : { outcome: "passed" });
}
Deno.exit(0);
