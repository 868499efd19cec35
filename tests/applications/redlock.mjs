// redlock: locks that are taken, extended and released by scripts.
import assert from "node:assert/strict";
import Redis from "ioredis";
import Redlock from "redlock";

const client = new Redis(process.env.REDIS_URL);
const redlock = new Redlock([client], { retryCount: 100, retryDelay: 10, retryJitter: 5 });
const once = new Redlock([client], { retryCount: 0 });

let lock = await redlock.lock("lock:import", 5000);
await assert.rejects(once.lock("lock:import", 5000), Redlock.LockError);
lock = await lock.extend(9000);
assert((await client.pttl("lock:import")) > 8000);
await lock.unlock();

// Who reads, adds and writes loses nothing under a lock.
await client.set("balance", 0);
await Promise.all(
  [...Array(10)].map(async () => {
    const own = await redlock.lock("lock:balance", 5000);
    await client.set("balance", Number(await client.get("balance")) + 1);
    await own.unlock();
  }),
);
assert.equal(await client.get("balance"), "10");

const both = await redlock.lock(["room:1", "room:2"], 5000);
await assert.rejects(once.lock("room:2", 5000), Redlock.LockError);
await both.unlock();
assert.equal(await client.exists("room:1", "room:2"), 0);

await client.quit();
