// Measures the web client in Chromium: first load on slow connections, scrolling, and the speed of a large upload.
//
// Argument: the program `filegrid`. NODE_PATH must contain playwright-core. Prints a table.

import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { appendFileSync, existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { choose, logIn, openWindow, press, send, tokenOf, upload, withBrowser } from "../tests/web/browser.mjs";

const ROUNDS = 5;
const [USER, PASSWORD] = ["anna", "correct horse"];
/** Megabits a second, and milliseconds for each request. */
const CONNECTIONS = [
  [9, 60],
  [1.6, 150],
];
const ENTRIES_COUNT = 100_000;
const UPLOAD_BYTES = 1_000_000_000;

/** Starts a node with an account, and returns its URL. */
async function startNode(directory) {
  const data = join(directory, "data");
  const closed = ["listen-tls", "ftp", "ftps", "sftp", "metrics"].flatMap((name) => [`--${name}`, "off"]);
  const options = ["--data", data, "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", ...closed];
  const node = spawn(process.argv[2], options, { stdio: "ignore" });
  process.on("exit", () => {
    node.kill("SIGKILL");
    rmSync(directory, { recursive: true, maxRetries: 5 });
  });
  await once(node, "spawn");
  while (!existsSync(join(data, "ports.json")) && node.exitCode === null) await sleep(50);
  const ports = JSON.parse(readFileSync(join(data, "ports.json")));
  const token = readFileSync(join(data, "operator.token"), "utf8").trim();
  const associations = `http://127.0.0.1:${ports.admin}/admin/associations`;
  const [{ id }] = (await send("GET", associations, token)).items;
  const account = { username: USER, password: PASSWORD, accessRights: "RW", chroot: "/" };
  await send("POST", `${associations}/${id}/accounts`, token, account);
  return `http://127.0.0.1:${ports.http}`;
}

/** Prints the median of several rounds with their range. */
async function report(title, unit, measure) {
  const values = [];
  for (let round = 0; round < ROUNDS; round += 1) values.push(Math.round(await measure(round)));
  values.sort((one, other) => one - other);
  console.log(`| ${title} | ${values[ROUNDS >> 1]} ${unit} (${values[0]} to ${values.at(-1)}) |`);
}

/** Opens the page, and returns the milliseconds until it has an element. */
async function timeUntil(page, url, selector) {
  await page.goto(url, { waitUntil: "commit" });
  const shown = await page.waitForFunction((one) => document.querySelector(one) && performance.now(), selector);
  return shown.jsonValue();
}

/** Returns the milliseconds until a browser with an empty cache shows the login, or the files of a known user. */
async function measureLoad(browser, url, [megabits, latency], storageState) {
  const page = await openWindow(browser, { storageState });
  const network = await page.context().newCDPSession(page);
  const bytesPerS = (megabits * 1e6) / 8;
  const conditions = { offline: false, latency, downloadThroughput: bytesPerS, uploadThroughput: bytesPerS };
  await network.send("Network.enable");
  await network.send("Network.emulateNetworkConditions", conditions);
  const time = await timeUntil(page, url, storageState ? "a.entry-name" : "#username");
  await page.context().close();
  return time;
}

/** Scrolls by a window in each frame, and returns the 95th percentile of the times between frames. */
function measureScrolling(page) {
  return page.locator(".rows").evaluate(async (rows) => {
    const times = [];
    for (let last = await new Promise(requestAnimationFrame); times.length < 300;) {
      rows.scrollTop += rows.clientHeight;
      const now = await new Promise(requestAnimationFrame);
      times.push(now - last);
      last = now;
    }
    return times.sort((one, other) => one - other)[Math.floor(times.length * 0.95)];
  });
}

/** Uploads a file into a new directory, and returns the megabytes a second. */
async function measureUpload(page, url, file, round) {
  const token = await tokenOf(url, USER, PASSWORD);
  await send("POST", `${url}/api/mkdir`, token, { Params: `/${round}` });
  await page.goto(`${url}/#/${round}`);
  await page.reload();
  await choose(page, file, () => press(page, "Upload files"));
  const started = performance.now();
  await page.getByRole("heading", { name: "1 file uploaded" }).waitFor();
  return UPLOAD_BYTES / 1000 / (performance.now() - started);
}

await withBrowser(async (browser) => {
  const directory = mkdtempSync("target/web-");
  const url = await startNode(directory);
  const token = await tokenOf(url, USER, PASSWORD);
  for (let first = 0; first < ENTRIES_COUNT; first += 10_000) {
    await upload(
      url,
      token,
      Array.from({ length: 10_000 }, (_, index) => ({ path: "/many", name: `${first + index}.jpg` })),
    );
  }
  const file = join(directory, "large.bin");
  for (let bytes = 0; bytes < UPLOAD_BYTES; bytes += 1e7) appendFileSync(file, randomBytes(1e7));
  const page = await openWindow(browser);
  await page.goto(url);
  await logIn(page, USER, PASSWORD);
  const session = await page.context().storageState();

  console.log("| web client | |\n|---|---:|");
  for (const connection of CONNECTIONS) {
    const name = `${connection[0]} Mbit/s, ${connection[1]} ms`;
    await report(`first load until the login, ${name}`, "ms", () => measureLoad(browser, url, connection));
    await report(`first load until the files of a session, ${name}`, "ms", () =>
      measureLoad(browser, url, connection, session),
    );
  }
  await report("opening a directory of 100,000 files, with the page", "ms", async () => {
    await page.goto("about:blank");
    return timeUntil(page, `${url}/#/many`, "a.entry-name");
  });
  await report("scrolling in it, 95th percentile of the time between frames", "ms", () => measureScrolling(page));
  await report("upload of 1 GB", "MB/s", (round) => measureUpload(page, url, file, round));
});
