// BullMQ completes every job whose addition was acknowledged, while one node after the other is killed.
// It starts its own clusters: one in which the queue is on a single node, and one in which it is on both.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";
import Redis from "ioredis";

const { TESTED_BINARY: larder, REDIS_HOST: host } = process.env;
const port = Number(process.env.FREE_PORTS);
const BACKLOG = 40;

async function until(what, holds) {
  for (const end = Date.now() + 40_000; !(await holds()); await sleep(20)) {
    assert(Date.now() < end, `waited in vain for ${what}`);
  }
}

/** Starts a coordinator, two nodes and two standbys. Returns the processes by address. */
function start(folder, settings) {
  execFileSync(larder, ["cluster", "keygen", `${folder}/key`]);
  const node = ["node", "--join", `${host}:${port + 5}`, "--maxmemory", "100mb", "--maxmemory-policy", "noeviction"];
  const roles = [["coordinator", ...settings], node, node, [...node, "--standby"], [...node, "--standby"]];
  const member = ([role, ...flags], at) => {
    const address = `${host}:${port + at}`;
    flags.push("--cluster-addr", `${host}:${port + 5 + at}`, "--cluster-key-file", "key", "--data-dir", `${at}`);
    return [address, spawn(larder, [role, address, ...flags], { cwd: folder, stdio: "inherit" })];
  };
  return new Map(roles.map(member));
}

async function check(members) {
  const connection = { host, port, maxRetriesPerRequest: null };
  const admin = new Redis(connection).on("error", () => {});
  const inSync = async () => {
    const pairs = JSON.parse(await admin.call("LARDER", "CLUSTER")).standbys?.pairs ?? [];
    return pairs.filter((pair) => pair.state === "in-sync" && pair.slots === 8192).map((pair) => pair.owner);
  };
  let owners;
  await until("standbys", async () => (owners = await inSync()).length === 2);

  const [added, processed] = [[], new Set()];
  // If the request that completes a job gets an error, BullMQ counts a failed attempt.
  const queue = new Queue("mails", { connection, defaultJobOptions: { attempts: 3 } });
  // A job whose other request was in flight stalls. By default, BullMQ takes a minute to notice, and forgives it once.
  const recovery = { lockDuration: 4000, stalledInterval: 1000, maxStalledCount: 10, runRetryDelay: 200 };
  const work = async (job) => {
    await sleep(20);
    processed.add(job.data.number);
  };
  const worker = new Worker("mails", work, { connection, concurrency: 4, ...recovery });
  const report = (error) => console.log(error.message);
  [queue, worker].forEach((part) => part.on("error", report));

  let [next, isAdding] = [0, true];
  const produce = async (options) => {
    for (; isAdding; await sleep(5)) {
      if (added.length - processed.size > BACKLOG) continue;
      const number = next++;
      await queue.add("send", { number }, options).then(() => added.push(number), report);
    }
  };
  const producers = [{}, { delay: 100 }, { priority: 1 }].map(produce);
  const progress = (from = added.length) => until("new jobs", () => added.length > from + 2 * BACKLOG);
  for (const owner of owners) {
    await progress();
    await until("its standby", async () => (await inSync()).includes(owner));
    members.get(owner).kill("SIGKILL");
    await until("a takeover", () => admin.dbsize().catch(() => false));
  }
  await progress();
  isAdding = false;
  await Promise.all(producers);

  await until("an empty queue", async () => !(await queue.getJobCountByTypes("wait", "active", "delayed", "prioritized")));
  const completed = new Set((await queue.getCompleted()).map((job) => job.data.number));
  const reasons = (await queue.getFailed()).map((job) => `${job.data.number}: ${job.failedReason}`);
  assert.deepEqual(reasons, []);
  assert.deepEqual(added.filter((number) => !processed.has(number) || !completed.has(number)), []);
  await Promise.all([worker.close(), queue.close(), admin.quit()]);
}

for (const settings of [["--colocate", "bull:"], []]) {
  const folder = mkdtempSync("takeover-");
  const members = start(folder, settings);
  const ends = [...members.values()].map((member) => once(member, "exit"));
  try {
    await check(members);
  } finally {
    members.forEach((member) => member.kill("SIGKILL"));
    await Promise.all(ends);
    rmSync(folder, { recursive: true });
  }
}
