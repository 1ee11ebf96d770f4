// Benchmark driver for redis-semaphore's Mutex; see ../../README.md.
const { createInterface } = require('node:readline');
const { setTimeout: sleep } = require('node:timers/promises');
const Redis = require('ioredis');
const { Mutex } = require('redis-semaphore');

const clients = [];
const held = [];

async function acquire(url, index, key) {
  clients[index] ??= new Redis(url);
  const mutex = new Mutex(clients[index], key, { lockTimeout: 10000, acquireTimeout: 120000 });
  await mutex.acquire();
  return mutex;
}

const commands = {
  async run(url, key, callers, keys, nClients, durationMs, holdMs) {
    const end = performance.now() + durationMs;
    let grants = 0, handoffs = 0, lastHolder = 0, maxWaitMs = 0;
    await Promise.all(Array.from({ length: callers }, async (_, id) => {
      for (let start; (start = performance.now()) < end;) {
        const mutex = await acquire(url, id % nClients, `${key}-${id % keys}`);
        const now = performance.now();
        maxWaitMs = Math.max(maxWaitMs, now - start);
        if (now < end) {
          grants++;
          handoffs += lastHolder !== id;
          lastHolder = id;
          if (holdMs) await sleep(holdMs);
        }
        await mutex.release();
      }
    }));
    return `${grants} ${handoffs} ${Math.round(maxWaitMs * 1000)}`;
  },
  async hold(url, key, count) {
    while (held.length < count) held.push(await acquire(url, 0, `${key}-${held.length}`));
    return count;
  },
  check: () => held.filter((mutex) => mutex.isAcquired).length,
};

(async () => {
  for await (const line of createInterface({ input: process.stdin })) {
    const [command, , url, key, ...args] = line.split(' ');
    console.log(String(await commands[command](url, key, ...args.map(Number))));
  }
  process.exit(0);
})();
