// ioredis or node-redis, for run.py.
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import Redis from "ioredis";
import { createSentinel } from "redis";

const { library, hosts, port, login, ca } = JSON.parse(process.argv[2]);
const sentinels = hosts.map((host) => ({ host, port }));
const tls = ca ? { ca: readFileSync(ca) } : undefined;
const log = (error) => console.error(String(error));

let send;
if (library === "ioredis") {
  const client = new Redis({
    name: "mymaster",
    sentinels,
    ...login,
    sentinelUsername: login.username,
    sentinelPassword: login.password,
    tls,
    sentinelTLS: tls,
    enableTLSForSentinelMode: Boolean(tls),
  }).on("error", log);
  send = (...words) => client.call(...words);
} else {
  const options = { ...login, socket: tls && { tls: true, ...tls } };
  const client = createSentinel({
    name: "mymaster",
    sentinelRootNodes: sentinels,
    nodeClientOptions: options,
    sentinelClientOptions: options,
  }).on("error", log);
  await client.connect();
  send = (...words) => client.sendCommand(false, words);
}

for await (const line of createInterface({ input: process.stdin })) {
  for (;;) {
    try {
      await send("SADD", "lines", line);
      console.log(`${await send("SCARD", "lines")} ${await send("CLIENT", "INFO")}`.trim());
      break;
    } catch (error) {
      log(error);
      await setTimeout(200);
    }
  }
}
