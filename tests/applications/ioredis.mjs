// ioredis: pipelines, own commands in Lua, transactions, blocking reads, publish and subscribe.
import assert from "node:assert/strict";
import { once } from "node:events";
import Redis from "ioredis";

const client = new Redis(process.env.REDIS_URL);
const other = client.duplicate();

const numbers = [...Array(100).keys()];
const pipeline = client.pipeline();
numbers.forEach((number) => pipeline.set(`user:${number}`, number));
assert(numbers.length === (await pipeline.exec()).filter(([error, reply]) => !error && reply === "OK").length);
assert.deepEqual(await client.mget(numbers.map((number) => `user:${number}`)), numbers.map(String));

const found = new Set();
for await (const keys of client.scanStream({ match: "user:*", count: 50 })) keys.forEach((key) => found.add(key));
assert.equal(found.size, 100);

// Own commands are sent as scripts: first by EVALSHA, in full when the server does not know them.
client.defineCommand("takeStock", {
  numberOfKeys: 1,
  lua: `local left = tonumber(redis.call("GET", KEYS[1]) or 0)
        if left < tonumber(ARGV[1]) then return redis.error_reply("SOLDOUT only " .. left) end
        return redis.call("DECRBY", KEYS[1], ARGV[1])`,
});
await client.set("stock:pen", 5);
assert.equal(await client.takeStock("stock:pen", 3), 2);
await assert.rejects(client.takeStock("stock:pen", 3), /SOLDOUT only 2/);
await client.script("FLUSH");
assert.equal(await client.takeStock("stock:pen", 2), 0);

assert.deepEqual(await client.multi().set("order:1:state", "paid").rpush("order:1:log", "paid").exec(), [
  [null, "OK"],
  [null, 1],
]);
await client.watch("order:1:state");
await other.set("order:1:state", "sent");
assert.equal(await client.multi().set("order:1:state", "lost").exec(), null);

const waiting = other.blpop("jobs:high", "jobs:low", 5);
await client.rpush("jobs:low", "resize");
assert.deepEqual(await waiting, ["jobs:low", "resize"]);

await client.xadd("events", "*", "name", "login");
const [[, [[, fields]]]] = await client.xread("STREAMS", "events", "0");
assert.deepEqual(fields, ["name", "login"]);

const subscriber = client.duplicate();
await subscriber.subscribe("news");
const message = once(subscriber, "message");
assert.equal(await client.publish("news", "hello"), 1);
assert.deepEqual(await message, ["news", "hello"]);

await Promise.all([client, other, subscriber].map((connection) => connection.quit()));
