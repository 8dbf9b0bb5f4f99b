// Freezes each part of the example cluster. Arguments: URL and token of the console of node 1, and the script's PID.

import { readFileSync, readdirSync, readlinkSync } from "node:fs";
import { PHONE, withBrowser } from "./browser.mjs";
import { checkFaults, openOverview, soon } from "./faults.mjs";

const [url, token, script] = process.argv.slice(2);

/** Returns the processes of the example whose command matches. */
function processes(pattern) {
  const isWanted = (pid) => {
    try {
      const parent = /^PPid:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, "utf8"))[1];
      const command = `${readlinkSync(`/proc/${pid}/cwd`)} ${readFileSync(`/proc/${pid}/cmdline`, "utf8")}`;
      return parent === script && pattern.test(command);
    } catch {
      return false;
    }
  };
  return readdirSync("/proc").filter((name) => /^\d+$/.test(name) && isWanted(name));
}

const signal = (pattern, name) => processes(pattern).forEach((pid) => process.kill(Number(pid), name));
const frozen = (pattern) => ({ cause: () => signal(pattern, "SIGSTOP"), repair: () => signal(pattern, "SIGCONT") });
const secondNode = new RegExp(`:${Number(new URL(url).port) + 10}\0`);
// The example could not stop a frozen process.
process.on("exit", () => signal(/./, "SIGCONT"));

await withBrowser(async (browser) => {
  const pages = {
    console: await openOverview(browser, url, token),
    "console on a phone": await openOverview(browser, url, token, PHONE),
  };
  const isSafe = () =>
    soon(pages.console, pages.console.getByText(/Every file has 2 copies; (one|1) machine may fail/));
  await isSafe();
  await checkFaults(pages, [
    { name: "a silent member", ...frozen(/member-3 /), texts: [/member 3/i, "Start that member"] },
    {
      name: "a silent node",
      ...frozen(secondNode),
      texts: ["Start the node or repair its network"],
      once: "fewer copies than it should",
    },
    { name: "no majority", ...frozen(/member-[23] /), texts: ["leader", "Start the members"] },
  ]);
  await isSafe();
});
