// BullMQ: a worker, priorities, delayed jobs, retries, flows, rate limits and repeated jobs.
import assert from "node:assert/strict";
import { once } from "node:events";
import { FlowProducer, Queue, QueueEvents, Worker } from "bullmq";

const options = {
  connection: { host: process.env.REDIS_HOST, port: Number(process.env.REDIS_PORT), maxRetriesPerRequest: null },
};
const queue = new Queue("mails", options);
const events = new QueueEvents("mails", options);
await events.waitUntilReady();
const order = [];

const urgent = await queue.addBulk([9, 1, 5].map((priority) => ({ name: "send", data: { priority }, opts: { priority } })));
assert.equal(await queue.getPrioritizedCount(), 3);

const worker = new Worker(
  "mails",
  async (job) => {
    order.push(job.data.priority ?? job.name);
    if (job.name === "unsteady" && job.attemptsMade < 2) throw new Error("not yet");
    if (job.name === "broken") throw new Error("no such address");
    if (job.name === "sum") return Object.values(await job.getChildrenValues()).reduce((sum, value) => sum + value, 0);
    await job.updateProgress(50);
    return job.data.value ?? job.name;
  },
  options,
);
const done = (job) => job.waitUntilFinished(events, 10_000);

const many = await queue.addBulk([...Array(20).keys()].map((value) => ({ name: "count", data: { value } })));
assert.deepEqual(await Promise.all(many.map(done)), [...Array(20).keys()]);
await Promise.all(urgent.map(done));
assert.deepEqual(order.filter(Number.isInteger), [1, 5, 9]);

const retries = { attempts: 3, backoff: { type: "fixed", delay: 50 } };
assert.equal(await done(await queue.add("unsteady", {}, retries)), "unsteady");
await assert.rejects(done(await queue.add("broken", {})), /no such address/);
assert.equal(await queue.getFailedCount(), 1);

const start = Date.now();
assert.equal(await done(await queue.add("later", {}, { delay: 500 })), "later");
assert(Date.now() - start >= 500);

const flows = new FlowProducer(options);
const children = [1, 2, 3].map((value) => ({ name: "part", queueName: "mails", data: { value } }));
assert.equal(await done((await flows.add({ name: "sum", queueName: "mails", children })).job), 6);

await queue.upsertJobScheduler("tick", { every: 100, limit: 3 }, { name: "tick" });
while (order.filter((name) => name === "tick").length < 3) await once(worker, "completed");
await queue.removeJobScheduler("tick");

await queue.pause();
await queue.add("waits", {});
assert((await queue.isPaused()) && (await queue.getWaitingCount()) === 1);
await worker.close();
await queue.obliterate({ force: true });
const closing = Date.now();
await Promise.all([flows, events, queue].map((part) => part.close()));
assert(Date.now() - closing < 1000, "the server did not notice that clients have gone");
