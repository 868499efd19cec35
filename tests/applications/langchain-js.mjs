// LangChain for JavaScript: its vector store with both kinds of filters, over node-redis 4.
import assert from "node:assert/strict";
import { Embeddings } from "@langchain/core/embeddings";
import { FluentRedisVectorStore, Num, RedisVectorStore, Tag } from "@langchain/redis";
import { createClient } from "redis";

// Texts with the same letters are near each other.
class Letters extends Embeddings {
  async embedQuery(text) {
    return [..."abcdefghijklmnopqrstuvwxyz"].map((letter) => text.toLowerCase().split(letter).length - 1);
  }
  embedDocuments(texts) {
    return Promise.all(texts.map((text) => this.embedQuery(text)));
  }
}

const redisClient = await createClient({ url: process.env.REDIS_URL }).connect();
const documents = [
  { pageContent: "green tea", metadata: { shop: "north", price: 3 } },
  { pageContent: "black coffee", metadata: { shop: "south", price: 5 } },
  { pageContent: "e-mail: tea's price", metadata: { shop: "south", price: 10 } },
];
const contents = (found) => found.map((document) => document.pageContent);

const store = await RedisVectorStore.fromDocuments(documents, new Letters({}), { redisClient, indexName: "plain" });
// A second batch reads the number of documents from FT.INFO.
await store.addDocuments([{ pageContent: "white milk", metadata: { note: "only in winter months" } }]);
assert.equal(Number((await redisClient.ft.info("plain")).numDocs), 4);
const [[nearest, distance]] = await store.similaritySearchWithScore("tea, green", 2);
assert.deepEqual([nearest.pageContent, nearest.metadata], ["green tea", documents[0].metadata]);
assert.ok(distance < 1e-6);
assert.deepEqual(contents(await store.similaritySearch("black coffee", 9, ["summer", "winter"])), ["white milk"]);
await store.delete({ deleteAll: true });
assert.equal(await store.checkIndexExists(), false);

const customSchema = [{ name: "shop", type: "tag" }, { name: "price", type: "numeric" }];
const fluent = new FluentRedisVectorStore(new Letters({}), { redisClient, indexName: "fluent", customSchema });
await fluent.addDocuments(documents);
assert.deepEqual(contents(await fluent.similaritySearch("tea", 9, Tag("shop").eq("south").and(Num("price").lt(10)))), ["black coffee"]);
await fluent.delete({ deleteAll: true });
assert.equal(await redisClient.dbSize(), 0);
await redisClient.quit();
