// BullMQ loses no job while a cache beside it is overwritten.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { promisify } from "node:util";
import { Queue, Worker } from "bullmq";

const JOBS = 500;
const options = {
  connection: { host: process.env.REDIS_HOST, port: Number(process.env.REDIS_PORT), maxRetriesPerRequest: null },
};
const overwriteCache = () => promisify(execFile)(process.env.OVERWRITE_CACHE);
const queue = new Queue("mails", options);
const numbers = [...Array(JOBS).keys()];
await queue.addBulk(numbers.map((number) => ({ name: "send", data: { number }, opts: { delay: number % 5 ? 0 : 100 } })));
await overwriteCache();

const done = [];
const worker = new Worker("mails", async (job) => job.data.number, { ...options, concurrency: 20 });
worker.on("completed", (_, number) => done.push(number));
while (done.length < JOBS) await once(worker, "completed");
assert.deepEqual(done.sort((one, other) => one - other), numbers);
assert.equal(await queue.getCompletedCount(), JOBS);
await Promise.all([worker.close(), queue.close()]);
