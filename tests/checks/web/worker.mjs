// The Cloudflare Worker that `workerd.mjs` tests. Each path runs one scenario.
import * as tests from "./tests.js";
import module from "./tests_bg.wasm";

tests.initSync({ module });

// Lets requests overlap however slowly they arrive. It polls, so that no request wakes another.
let requests = 0;
globalThis.untilRequests = async (count) => {
  do await new Promise((resolve) => setTimeout(resolve, 5));
  while (requests < count);
};

const scenarios = {
  // As on Cloudflare, the clock then only advances to the time for which a timer was set. A local workerd lets it run.
  freeze() {
    const realSetTimeout = setTimeout;
    let now = performance.now();
    performance.now = () => now;
    globalThis.setTimeout = (callback, millis, ...rest) => {
      const due = now + millis;
      return realSetTimeout(() => {
        now = Math.max(now, due);
        callback(...rest);
      }, millis);
    };
    return true;
  },
  // The request ends first, so its timer never fires.
  async abandon(millis) {
    tests.start_sleeping(millis);
    // Let the task run, so that it sets its timer.
    await tests.sleep_in_tasks(1, 2);
    return true;
  },
  sleep: (count, millis) => tests.sleep_in_tasks(count, millis),
  yield: () => tests.yield_until_a_sleep_ends(),
  load: async (key, value, count) => (await tests.shared_load(key, value, count)) ?? null,
  loadThenSleep: tests.shared_load_then_sleep,
  retry: tests.shared_retry,
  slot: tests.shared_slot,
  quota: tests.shared_quota,
  // Starts each sleep from another timer callback, so that they can't share a timer from the start.
  async scattered(count, millis) {
    const sleeps = [];
    // The application itself uses most of the 10,000 timers.
    const timers = Array.from({ length: 9_900 }, () => setTimeout(() => {}, 60_000));
    for (let number = 0; number < count; number++) {
      await new Promise((resolve) => setTimeout(resolve, 0));
      sleeps.push(tests.sleep_in_tasks(1, millis));
    }
    const woken = await Promise.all(sleeps);
    timers.forEach((timer) => clearTimeout(timer));
    return woken.reduce((sum, one) => sum + one);
  },
};

export default {
  async fetch(request) {
    requests++;
    const [name, ...numbers] = new URL(request.url).pathname.slice(1).split("/");
    return Response.json(await scenarios[name](...numbers.map(Number)));
  },
};
