// ioredis with rediss:// and a client certificate: a pipeline, a large value, and a message.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import Redis from "ioredis";

const [cert, key] = ["tls.crt", "tls.key"].map((name) => readFileSync(name));
const client = new Redis(process.env.REDIS_TLS_URL, { tls: { ca: cert, cert, key } });
const other = client.duplicate();

const replies = await client.pipeline(Array.from({ length: 500 }, () => ["incr", "count"])).exec();
assert.deepEqual(replies.at(-1), [null, 500]);
assert(client.stream.authorized);

const value = randomBytes(3_000_000);
await client.set("large", value);
assert(value.equals(await other.getBuffer("large")));

await other.subscribe("news");
const [message] = await Promise.all([once(other, "message"), client.publish("news", "hello")]);
assert.deepEqual(message, ["news", "hello"]);
await Promise.all([client.quit(), other.quit()]);
