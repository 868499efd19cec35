// The BullMQ load of transactions.py: each client adds a job when its last one is completed.
// Prints the number of jobs and the seconds.
import { Queue, Worker } from "bullmq";

const host = process.argv[2];
const [port, clients, seconds] = process.argv.slice(3).map(Number);
const connection = { host, port, maxRetriesPerRequest: null };
const queue = new Queue("bench", { connection });
const worker = new Worker("bench", async () => {}, { connection, concurrency: clients });
const waiting = [];
worker.on("completed", (job) => waiting[job.data.client]());
worker.on("error", (error) => {
  console.error(error);
  process.exit(1);
});
await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);

let count = 0;
const began = performance.now();
const elapsed = () => (performance.now() - began) / 1000;
async function run(_, client) {
  while (elapsed() < seconds) {
    const completed = new Promise((resolve) => (waiting[client] = resolve));
    await queue.add("empty", { client }, { removeOnComplete: true });
    await completed;
    count += 1;
  }
}
await Promise.all(Array.from({ length: clients }, run));
console.log(`${count} ${elapsed()}`);
await Promise.all([worker.close(), queue.close()]);
