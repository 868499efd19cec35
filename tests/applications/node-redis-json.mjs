// node-redis: its clients for JSON documents and Bloom filters, in both protocols.
import assert from "node:assert/strict";
import { createClient } from "redis";

for (const RESP of [2, 3]) {
  const client = await createClient({ url: process.env.REDIS_URL, RESP }).connect();
  const { json, bf } = client;
  await json.set("cart:1", "$", { owner: "Zoë", items: [{ name: "tea", price: 3 }], paid: false });
  assert.deepEqual(await json.arrAppend("cart:1", "$.items", { name: "pot", price: 20.5 }), [2]);
  assert.deepEqual(await json.numIncrBy("cart:1", "$..price", 1), [4, 21.5]);
  assert.deepEqual(await json.get("cart:1", { path: "$.items[?(@.price > 10)].name" }), ["pot"]);
  assert.deepEqual(await json.arrPop("cart:1", { path: "$.items" }), [{ name: "pot", price: 21.5 }]);
  assert.deepEqual(await json.type("cart:1", { path: "$.paid" }), ["boolean"]);
  await client.multi().json.toggle("cart:1", "$.paid").json.merge("cart:1", "$", { owner: null }).exec();
  assert.deepEqual(await json.get("cart:1"), { items: [{ name: "tea", price: 4 }], paid: true });

  const keys = ["a", "b", "c", "d", "e"];
  await json.mSet(keys.map((key) => ({ key, path: "$", value: { key } })));
  assert.deepEqual(await json.mGet([...keys, "missing"], "$.key"), [...keys.map((key) => [key]), null]);

  await bf.reserve(`seen:${RESP}`, 0.001, 1000);
  assert.deepEqual(await bf.mAdd(`seen:${RESP}`, ["a", "b", "a"]), [true, true, false]);
  assert.equal(await bf.exists(`seen:${RESP}`, "c"), false);
  assert.equal((await bf.info(`seen:${RESP}`)).Capacity, 1000);
  await client.close();
}
