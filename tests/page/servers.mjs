// Real servers for the tests of the page. BINARY is the path of larder.

import { execFile, spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";

/** @typedef {import("node:test").TestContext} Test */

const binary = resolve(process.env.BINARY ?? "target/debug/larder");
const cwd = mkdtempSync(join(tmpdir(), "larder-page-"));
process.on("exit", () => rmSync(cwd, { recursive: true, force: true }));
const run = promisify(execFile);

/** @param {string} line */
export const larder = (line) => run(binary, line.split(" "), { cwd });

/**
 * Starts a server, which ends with the test.
 * @param {Test} test
 * @param {string} line
 */
export async function start(test, line) {
  const child = spawn(binary, line.split(" "), { cwd });
  test.after(() => child.kill("SIGKILL"));
  let [output, log] = ["", ""];
  child.stderr.on("data", (text) => (log += text));
  for await (const printed of createInterface(child.stdout)) {
    output += `${printed}\n`;
    if (!printed.startsWith("Ready")) continue;
    const find = (/** @type {RegExp} */ pattern) => output.match(pattern)?.[1] ?? "";
    const addr = find(/^coordinator (\S+)/m) || find(/^node (\S+)/m);
    const target = ["-h", "127.0.0.1", "-p", addr.split(":")[1]];
    return {
      child,
      addr,
      url: find(/(http:\/\/\S+?\/)/),
      join: find(/^member (\S+)/m),
      /** @param {string[]} args */
      cli: (...args) => run("redis-cli", [...target, ...args]),
      /** @param {string} args */
      load: (args) => run("redis-benchmark", [...target, "-q", "-c", "2", "-P", "20", ...args.split(" ")], { timeout: 60_000 }),
    };
  }
  throw new Error(`larder ${line} has ended:\n${output}${log}`);
}
