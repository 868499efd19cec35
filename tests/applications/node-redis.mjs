// node-redis: types, scripts, transactions, a pool, blocking reads, publish and subscribe.
import assert from "node:assert/strict";
import { createClient, createClientPool, defineScript, WatchError } from "redis";

const url = process.env.REDIS_URL;
const addWithLimit = defineScript({
  NUMBER_OF_KEYS: 1,
  SCRIPT: `local now = redis.call("INCRBY", KEYS[1], ARGV[1])
           if now > 10 then redis.call("SET", KEYS[1], 10) return 10 end
           return now`,
  parseCommand: (parser, key, add) => {
    parser.pushKey(key);
    parser.push(add.toString());
  },
  transformReply: (reply) => reply,
});
const client = createClient({ url, scripts: { addWithLimit } });
client.on("error", (error) => console.error(error));
await client.connect();

await client.hSet("user:1", { name: "Ann", visits: 7 });
assert.deepEqual({ ...(await client.hGetAll("user:1")) }, { name: "Ann", visits: "7" });
await client.zAdd("scores", [{ value: "ann", score: 2 }, { value: "bob", score: 1 }]);
assert.deepEqual(await client.zRangeWithScores("scores", 0, -1), [{ value: "bob", score: 1 }, { value: "ann", score: 2 }]);
await client.set("session", "x", { expiration: { type: "EX", value: 60 }, condition: "NX" });
assert((await client.ttl("session")) > 50);

assert.equal(await client.addWithLimit("points", 7), 7);
assert.equal(await client.addWithLimit("points", 7), 10);

// Commands that are sent together go out in one write, to whichever nodes.
const numbers = [...Array(50).keys()];
await Promise.all(numbers.map((number) => client.set(`item:${number}`, `${number}`)));
const found = new Set();
for await (const keys of client.scanIterator({ MATCH: "item:*" })) keys.forEach((key) => found.add(key));
assert.equal(found.size, 50);

assert.deepEqual(await client.multi().incr("page:hits").incr("page:hits").get("page:hits").exec(), [1, 2, "2"]);
const pool = await createClientPool({ url }).connect();
await pool.execute(async (own) => {
  await own.watch("page:hits");
  await client.incr("page:hits");
  await assert.rejects(own.multi().set("page:hits", "0").exec(), WatchError);
});
assert.equal(await client.get("page:hits"), "3");

const waiting = pool.execute((own) => own.blPop("jobs", 5));
await client.rPush("jobs", "resize");
assert.deepEqual({ ...(await waiting) }, { key: "jobs", element: "resize" });

const subscriber = await client.duplicate().connect();
const message = new Promise((resolve) => subscriber.pSubscribe("news:*", (text, channel) => resolve([channel, text])));
while ((await client.publish("news:today", "hello")) === 0); // Until it has subscribed.
assert.deepEqual(await message, ["news:today", "hello"]);

await subscriber.close();
await pool.close();
await client.close();
