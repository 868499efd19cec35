// The recipe of docs/cache.md for ioredis, through a coordinator and as a cluster-aware client of the nodes.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import Redis from "ioredis";

const [host, port] = [process.env.REDIS_HOST, Number(process.env.REDIS_PORT)];
const CALLERS = 12;

const recipe = readFileSync(`${process.env.DOCS}/cache.md`, "utf8").split("```js\n")[1].split("```")[0];
const cached = new Function(`return ${recipe}`)();

async function blocked(servers) {
  const infos = await Promise.all(servers.map((server) => server.info("clients")));
  return infos.reduce((sum, info) => sum + Number(/^blocked_clients:(\d+)/m.exec(info)[1]), 0);
}

async function check(redis, key, servers) {
  let calls = 0;
  const compute = async () => {
    if (++calls > 1) return "first";
    while ((await blocked(servers)) < CALLERS - 1) await setTimeout(10);
    throw new Error("down");
  };
  const call = () => cached(redis, key, compute).catch((error) => error.message);
  const results = await Promise.all(Array.from({ length: CALLERS }, call));
  assert.deepEqual(results.sort(), ["down", ...Array(CALLERS - 1).fill("first")]);
  assert.equal(calls, 2);

  const refresh = async () => {
    assert.equal(await cached(redis, key, assert.fail), "first");
    return "second";
  };
  await redis.expire(key, 29);
  assert.equal(await cached(redis, key, refresh), "second");
  assert.equal(await redis.get(key), "second");
  assert((await redis.ttl(key)) > 200);

  await redis.del(key);
  assert.equal(await cached(redis, key, () => redis.del(key).then(() => "old")), "old");
  assert.equal(await redis.get(key), null);
}

const plain = new Redis(port, host);
await check(plain, "page", [plain]);
const cluster = new Redis.Cluster([{ host, port: Number(process.env.NODE_PORT) }]);
await cluster.ping();
for (const key of "abc") await check(cluster, key, cluster.nodes("master"));
[cluster, plain].forEach((client) => client.disconnect());
