// Bull 4: a worker, priorities, delayed jobs and retries.
import assert from "node:assert/strict";
import Queue from "bull";

const queue = new Queue("mails", process.env.REDIS_URL);
const order = [];
const urgent = await Promise.all([9, 1, 5].map((priority) => queue.add({ priority }, { priority })));
queue.process(async (job) => {
  order.push(job.data.priority);
  if (job.data.failures > job.attemptsMade) throw new Error("not yet");
  return job.data.value;
});
await Promise.all(urgent.map((job) => job.finished()));
assert.deepEqual(order, [1, 5, 9]);

const jobs = await queue.addBulk([...Array(20).keys()].map((value) => ({ data: { value } })));
assert.deepEqual(await Promise.all(jobs.map((job) => job.finished())), [...Array(20).keys()]);

const start = Date.now();
assert.equal(await (await queue.add({ value: "later" }, { delay: 500 })).finished(), "later");
assert(Date.now() - start >= 500);
assert.equal(await (await queue.add({ value: "third", failures: 2 }, { attempts: 3 })).finished(), "third");
await assert.rejects((await queue.add({ failures: 9 })).finished(), /not yet/);
assert.equal(await queue.getFailedCount(), 1);

await queue.pause();
await queue.add({ value: "waits" });
assert.equal(await queue.getPausedCount(), 1);
await queue.obliterate({ force: true });
await queue.close();
