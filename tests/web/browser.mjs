// Chromium for the tests of pages, and requests that prepare what the pages show.
//
// NODE_PATH must contain playwright-core and axe-core. If FILEGRID_SCREENSHOTS names a directory, that gets a picture
// of each state that is checked.

import assert from "node:assert";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";

const require = createRequire(import.meta.url);

export const TIMEOUT_MS = 120_000;
export const PHONE = { colorScheme: "dark", viewport: { width: 390, height: 844 }, hasTouch: true };
/** Name that runs a script if a page takes it for HTML. */
export const HOSTILE = '<img src=x onerror="window.hacked=1">.txt';

/** Runs a test with a browser, and ends the program. An error in a listener ends it too, and the browser with it. */
export async function withBrowser(test) {
  const browser = await require("playwright-core").chromium.launch({
    executablePath: execFileSync("which", ["chromium-headless-shell"], { encoding: "utf8" }).trim(),
    // Chromium cannot create its sandbox as root.
    chromiumSandbox: process.getuid() !== 0,
  });
  await test(browser);
  await browser.close();
  process.exit(0);
}

/** Opens a window that shares nothing with others. Errors of its scripts fail the test. */
export async function openWindow(browser, options = {}) {
  const context = await browser.newContext({ locale: "en-GB", viewport: { width: 1280, height: 720 }, ...options });
  context.setDefaultTimeout(TIMEOUT_MS);
  const page = await context.newPage();
  page.on("pageerror", (error) => assert.fail(`the page has failed: ${error.stack}`));
  page.on("console", (message) => assert(!message.text().includes("Content Security Policy"), message.text()));
  return page;
}

/** Fails if axe finds a fault in the present state of a page, if it is wider than the window, or if it was hacked. */
export async function checkState(page, state) {
  // Colours of an element that is being faded in are those of no state.
  await page.evaluate(() => {
    const ending = document.getAnimations().filter((one) => one.effect.getTiming().iterations !== Infinity);
    return Promise.all(ending.map((one) => one.finished.catch(() => {})));
  });
  const directory = process.env.FILEGRID_SCREENSHOTS;
  if (directory) await page.screenshot({ path: join(directory, `${state.replaceAll(" ", "-")}.png`) });
  if (!(await page.evaluate(() => "axe" in window))) {
    await page.evaluate(readFileSync(require.resolve("axe-core/axe.min.js"), "utf8"));
  }
  const violations = await page.evaluate(async () => {
    const { violations } = await window.axe.run(document, { resultTypes: ["violations"] });
    // A long name has two parts. axe takes a cut within a word for a space, although text and label are equal.
    const hasOwnLabel = ({ target }) => {
      const shown = document.querySelector(target[0]);
      return shown.textContent !== shown.ariaLabel;
    };
    for (const one of violations) {
      if (one.id === "label-content-name-mismatch") one.nodes = one.nodes.filter(hasOwnLabel);
    }
    return violations.filter(({ nodes }) => nodes.length > 0);
  });
  const found = violations.map(({ id, help, nodes }) => `${id}: ${help}: ${nodes.map((node) => node.target)}`);
  assert.deepEqual(found, [], `axe on ${state}`);
  const wide = await page.$$eval("body, .view, .view-body, dialog", (parts) =>
    parts.filter((part) => part.scrollWidth > part.clientWidth + 1).map((part) => part.className),
  );
  assert.deepEqual(wide, [], `${state} is too wide`);
  assert.equal(await page.evaluate(() => window.hacked), undefined, `a foreign script has run in ${state}`);
  console.log(`checked: ${state}`);
}

/** Logs an account in on the page of the web client, in any language. */
export async function logIn(page, user, password) {
  await page.locator("#username").fill(user);
  await page.locator("#password").fill(password);
  await page.keyboard.press("Enter");
  await page.locator(".view h1").waitFor();
}

/** Runs an action that opens the file chooser of the browser, and selects a path there. */
export async function choose(page, path, act) {
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), act()]);
  await chooser.setFiles(path);
}

export async function press(place, name) {
  const button = place.getByRole("button", { name, exact: true });
  // A late hint can move the buttons of a form in the middle of a click. They must be clickable, but get a key.
  const mayMove = /^(Create|Save|Remove Step \d)$/.test(name);
  await button.click({ trial: mayMove });
  if (mayMove) await button.press("Enter");
}

/** Opens the menu of a row, and selects an item. */
export async function act(page, rowName, item) {
  await press(page, `Actions for ${rowName}`);
  await page.getByRole("menuitem", { name: item }).click();
}

/** Sends a request, with JSON unless the body is a form. Returns the JSON of its response, which must be a success. */
export async function send(method, url, token, body) {
  const isJson = body && !(body instanceof FormData);
  const headers = { Authorization: `Bearer ${token}`, ...(isJson && { "Content-Type": "application/json" }) };
  const response = await fetch(url, { method, headers, body: isJson ? JSON.stringify(body) : body });
  const text = await response.text();
  assert(response.ok, `${method} ${url}: ${text}`);
  return text && JSON.parse(text);
}

/** Returns the token of an account. */
export async function tokenOf(url, username, password) {
  return (await send("POST", `${url}/apiaccess/login`, "", { username, password })).token;
}

/** Uploads files, each `{path, name, bytes, modifiedAt}` with a number of bytes, or else with `content`. */
export function upload(url, token, files) {
  const form = new FormData();
  const mappings = files.map(({ bytes = 0, content = Buffer.alloc(bytes, "x"), ...mapping }, index) => {
    form.append(`f${index}`, new Blob([content]), "file");
    return { field: `f${index}`, ...mapping };
  });
  form.append("meta", JSON.stringify({ files: mappings }));
  return send("POST", `${url}/api/upload`, token, form);
}
