// node-redis: its client for search, in both protocols.
import assert from "node:assert/strict";
import { createClient } from "redis";

const vector = (...numbers) => Buffer.from(new Float32Array(numbers).buffer);

for (const RESP of [2, 3]) {
  const client = await createClient({ url: process.env.REDIS_URL, RESP }).connect();
  const { ft, json } = client;
  const schema = {
    "$.name": { type: "TEXT", AS: "name", SORTABLE: true },
    "$.weight": { type: "NUMERIC", AS: "weight" },
    "$.shop": { type: "TAG", AS: "shop" },
    "$.v": { type: "VECTOR", AS: "v", ALGORITHM: "HNSW", TYPE: "FLOAT32", DIM: 2, DISTANCE_METRIC: "L2" },
  };
  await ft.create("items", schema, { ON: "JSON", PREFIX: "item:" });
  const items = [
    { name: "report-1", weight: 100, shop: "north", v: [0, 1] },
    { name: "report-2", weight: 9, shop: "south", v: [0, 2] },
    { name: "green teas", weight: 10, shop: "south", v: [0, 4] },
  ];
  await json.mSet(items.map((value, at) => ({ key: `item:${at}`, path: "$", value })));
  assert.deepEqual([...(await ft._list())], ["items"]);
  assert.equal(Number((await ft.info("items")).num_docs), 3);

  const { total, documents } = await ft.search("items", "@name:(report 1)");
  assert.deepEqual([total, documents[0].id, { ...documents[0].value }], [1, "item:0", items[0]]);
  const ids = async (...query) => (await ft.search("items", ...query)).documents.map((it) => it.id);
  assert.deepEqual(await ids("@shop:{south} tea"), ["item:2"]);
  assert.deepEqual(await ids("*", { SORTBY: "weight", LIMIT: { from: 1, size: 2 } }), ["item:2", "item:0"]);
  assert.deepEqual(await ids("*=>[KNN 2 @v $near AS d]", { PARAMS: { near: vector(0, 5) }, SORTBY: "d" }), ["item:2", "item:1"]);

  const STEPS = [
    { type: "GROUPBY", properties: "@shop", REDUCE: [{ type: "SUM", property: "@weight", AS: "sum" }] },
    { type: "SORTBY", BY: "@sum" },
  ];
  const { results } = await ft.aggregate("items", "*", { STEPS });
  assert.deepEqual(results.map((row) => `${row.shop} ${row.sum}`), ["south 19", "north 100"]);
  await ft.dropIndex("items", { DD: true });
  assert.equal(await client.dbSize(), 0);
  await client.close();
}
