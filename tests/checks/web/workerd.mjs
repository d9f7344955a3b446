// Runs `worker.mjs` on workerd: `node workerd.mjs PACKAGE FOLDER`, with the npm package and wasm-bindgen's output.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { copyFile, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { resolve } from "node:path";
import { createInterface } from "node:readline";
import { test } from "node:test";

const binary = createRequire(import.meta.url)(resolve(process.argv[2])).default;
const folder = resolve(process.argv[3]);
await copyFile(new URL("worker.mjs", import.meta.url), `${folder}/worker.mjs`);
await writeFile(
  `${folder}/workerd.capnp`,
  `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [(name = "main", worker = (
    compatibilityDate = "2026-01-01",
    modules = [
      (name = "worker.mjs", esModule = embed "worker.mjs"),
      (name = "tests.js", esModule = embed "tests.js"),
      (name = "tests_bg.wasm", wasm = embed "tests_bg.wasm"),
    ],
  ))],
  sockets = [(name = "http", address = "127.0.0.1:0", http = (), service = "main")],
);`,
);

// Runs `body` against a new instance, which it can call with a path.
function scenario(name, body) {
  test(name, async () => {
    const options = { stdio: ["ignore", "inherit", "inherit", "pipe"] };
    const workerd = spawn(binary, ["serve", `${folder}/workerd.capnp`, "--control-fd=3"], options);
    try {
      const [listening] = await once(createInterface(workerd.stdio[3]), "line");
      const { port } = JSON.parse(listening);
      await body(async (path) => {
        const response = await fetch(`http://127.0.0.1:${port}/${path}`, { signal: AbortSignal.timeout(45_000) });
        assert.equal(response.status, 200, path);
        return response.json();
      });
    } finally {
      workerd.kill("SIGKILL");
    }
  });
}

scenario("a sleep ends behind the dead timer of another request", async (call) => {
  await call("freeze");
  await call("abandon/80");
  assert.equal(await call("sleep/1/200"), 1);
});

scenario("more tasks sleep than a request may have timers", async (call) => {
  assert.equal(await call("sleep/12000/50"), 12_000);
  assert.equal(await call("sleep/1/2"), 1);
});

scenario("sleeps from separate events share timers when none are left", async (call) => {
  assert.equal(await call("scattered/300/50"), 300);
});

scenario("the clock advances beside a task that keeps yielding", async (call) => {
  assert.equal(await call("yield"), true);
});

scenario("a request that ends takes no other request's timer with it", async (call) => {
  const calls = [300, 10, 200, 20, 100].flatMap((millis) => [call(`sleep/50/${millis}`), call("abandon/5")]);
  assert.deepEqual(await Promise.all(calls), Array(5).fill([50, true]).flat());
});

// Sends five requests concurrently. `path` gets their numbers, from 1.
const overlap = (call, path) => Promise.all([1, 2, 3, 4, 5].map((number) => call(path(number))));

scenario("requests share a load, and its failure", async (call) => {
  assert.deepEqual(await overlap(call, () => "load/1/0/5"), Array(5).fill(null));

  const values = await overlap(call, (number) => `load/1/${number}/10`);
  assert.ok(values[0] > 0);
  assert.deepEqual(values, Array(5).fill(values[0]));
  assert.equal(await call("load/1/9/0"), values[0]);
  assert.equal(await call("load/2/9/0"), 9);
});

scenario("a request that awaits a load through a promise outlives the loading request", async (call) => {
  assert.deepEqual(await overlap(call, (number) => `loadThenSleep/1/7/5/${number * 100}`), Array(5).fill(7));
});

scenario("requests share a policy with retries and a timeout", async (call) => {
  assert.deepEqual(await overlap(call, () => "retry"), Array(5).fill(3));
  assert.equal(await call("retry"), 3);
});

scenario("requests share limiters that never queue", async (call) => {
  const admitted = async (path) => (await overlap(call, () => path)).filter(Boolean).length;
  assert.equal(await admitted("slot/5"), 2);
  assert.equal(await admitted("slot/10"), 2);
  assert.equal(await admitted("quota"), 3);
});
