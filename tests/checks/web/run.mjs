// Runs the tests of a folder that wasm-bindgen has made of this package: `node run.mjs FOLDER`.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { resolve } from "node:path";
import { pathToFileURL } from "node:url";

const folder = resolve(process.argv[2]);
const tests = await import(pathToFileURL(`${folder}/tests.js`));
await tests.default({ module_or_path: await readFile(`${folder}/tests_bg.wasm`) });

// A service that is busy at its first two calls.
const calls = [];
globalThis.askService = async (question) => {
  calls.push(question);
  if (calls.length < 3) throw new Error("busy");
  return `${question}: yes`;
};
assert.equal(await tests.ask("tea"), "TEA: YES");
assert.deepEqual(calls, ["tea", "tea", "tea"]);

// A batch writer retries with the same items, and leaves no timer that keeps Node running.
calls.length = 0;
assert.equal(await tests.write_in_batches("a b c"), 4);
assert.deepEqual(calls, ["a b", "a b", "a b", "c"]);

// Concurrent calls share a load.
assert.deepEqual(await Promise.all(["a", "a", "b", "a"].map(tests.load)), [1, 1, 2, 1]);

// The event loop gets its turn beside a task that never waits for it.
assert.equal(await tests.timers_fire_beside_promises(), true);

assert.equal(await tests.sleep_in_tasks(2_000, 20), 2_000);
assert.equal(await tests.yield_until_a_sleep_ends(), true);

console.log(await tests.conformance());

// Where panics abort, JavaScript gets an exception, and the other tasks go on.
const exceptions = [];
process.on("uncaughtException", (exception) => exceptions.push(exception));
const catches = tests.can_catch_panics();
assert.equal(await tests.panic_in_a_task(), catches, "whether the end of the task is seen");
assert.deepEqual(exceptions.map((exception) => exception.name), catches ? [] : ["RuntimeError"]);
calls.length = 2;
assert.equal(await tests.ask("cake"), "CAKE: YES");

// The pending removals of a dropped cache don't keep Node running.
assert.equal(await tests.fail_to_remove(), true);

// Node ends by itself, as nothing waits.
console.log("passed");
