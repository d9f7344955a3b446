// Opens a folder as a page in Chromium, and waits until it shows a text: `node page.mjs FOLDER TEXT [OPTION]..`.
import { spawn } from "node:child_process";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { extname, join } from "node:path";

const [folder, text, ...options] = process.argv.slice(2);

const types = { ".html": "text/html", ".js": "text/javascript", ".wasm": "application/wasm" };
const server = createServer(async (request, response) => {
  const path = request.url === "/" ? "/index.html" : request.url;
  try {
    const content = await readFile(join(folder, path));
    response.writeHead(200, { "content-type": types[extname(path)] }).end(content);
  } catch {
    response.writeHead(404).end();
  }
});
await new Promise((listening) => server.listen(0, "127.0.0.1", listening));

// Chromium's protocol: messages of JSON, each with a zero byte at its end, over the descriptors 3 and 4.
const profile = await mkdtemp(join(tmpdir(), "page-"));
const browser = spawn("chromium", [...options, `--user-data-dir=${profile}`, "--remote-debugging-pipe"], {
  stdio: ["ignore", "ignore", "ignore", "pipe", "pipe"],
});
const replies = new Map();
let received = "";
browser.stdio[4].setEncoding("utf8").on("data", (data) => {
  const messages = (received + data).split("\0");
  received = messages.pop();
  for (const { id, result } of messages.map((message) => JSON.parse(message))) replies.get(id)?.(result);
});
const call = (method, params, sessionId) =>
  new Promise((reply) => {
    const id = replies.size + 1;
    replies.set(id, reply);
    browser.stdio[3].write(`${JSON.stringify({ id, method, params, sessionId })}\0`);
  });

const url = `http://127.0.0.1:${server.address().port}/`;
const { targetId } = await call("Target.createTarget", { url });
const { sessionId } = await call("Target.attachToTarget", { targetId, flatten: true });
const end = Date.now() + 30_000;
let shown = "";
while (!shown.includes(text) && Date.now() < end) {
  await new Promise((later) => setTimeout(later, 100));
  const { result } = await call("Runtime.evaluate", { expression: "document.body?.innerText" }, sessionId);
  shown = result?.value ?? "";
}

const ended = new Promise((exit) => browser.on("exit", exit));
await call("Browser.close", {});
await ended;
await rm(profile, { recursive: true, force: true });
server.close();
server.closeAllConnections();
if (!shown.includes(text)) {
  console.error(`the page does not show "${text}":\n${shown}`);
  process.exitCode = 1;
}
