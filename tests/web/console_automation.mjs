// Offers a target in the console, and watches a customer's webhook, mirror, retention rule, flow and expectation.

import assert from "node:assert";
import { once } from "node:events";
import { createServer } from "node:http";
import { HOSTILE, act, checkState, press, send, upload } from "./browser.mjs";
import { GERMAN_PHONE, TABLET, addCustomer, admin, checkViews, directory, fill, follow } from "./console_steps.mjs";
import { openConsole, restUrl, rowWith, see, submit, visit } from "./console_steps.mjs";

const NAME = "Acme Logistics";
const SCOPES = "event.read history.read webhook.manage mirror.manage retention.manage flow.manage expectation.manage";

/** Starts a receiver of webhooks that replies with its `status`. */
async function startReceiver() {
  const receiver = { status: 503 };
  const server = createServer((_, response) => response.writeHead(receiver.status).end(HOSTILE));
  await once(server.listen(0, "127.0.0.1"), "listening");
  return Object.assign(receiver, { url: `http://127.0.0.1:${server.address().port}/files/arrived` });
}

/** Creates, tests and renames a target, and returns its ID. */
async function addTarget(page) {
  await visit(page, "Targets");
  await press(page, "New target");
  await page.getByRole("dialog").getByRole("combobox").first().selectOption({ label: "Directory of the node" });
  await fill(page, { Name: HOSTILE, "Absolute path": directory });
  await checkState(page, "console new target");
  await press(page, "Create");
  await press(page, "Test");
  await see(page, "The test has passed.");
  await press(page, "Done");
  await press(page, "Edit");
  await submit(page, { Name: "Second disk" }, "Save");
  await page.getByRole("heading", { name: "Second disk" }).waitFor();
  await checkState(page, "console target");
  return (await admin("GET", "/targets")).items[0].id;
}

/** Follows the warning of the overview to the reason of a failure, and sends the event again. */
async function repairWebhook(page, receiver) {
  await page.getByRole("link", { name: /^Open .*Shop/ }).click();
  await see(rowWith(page, "/scans/freight.pdf"), "503");
  await visit(page, "Webhooks");
  await see(rowWith(page, receiver.url).filter({ hasText: NAME }), "503");
  await checkState(page, "console webhooks");
  await follow(page, "Shop");
  await see(rowWith(page, "/scans/freight.pdf"), "503");
  await checkState(page, "console deliveries");
  receiver.status = 204;
  await act(page, "/scans/freight.pdf", "Send again");
  await see(rowWith(page, "/scans/freight.pdf"), "Delivered");
}

/** Opens a list and the details of its item, neither of which offers a change. */
async function watch(page, place, name, text) {
  await visit(page, place);
  await rowWith(page, name).filter({ hasText: NAME }).waitFor();
  assert.equal(await page.getByRole("main").getByRole("button").count(), 0, place);
  await checkState(page, `console ${place.toLowerCase()}`);
  await follow(page, name);
  await see(page.locator(".facts, .stages"), text);
  assert.equal(await page.getByRole("main").getByRole("button").count(), 0, name);
  assert.equal(await page.getByRole("alert").count(), 0, name);
  await checkState(page, `console item of ${place.toLowerCase()}`);
}

export async function checkAutomation(browser) {
  const page = await openConsole(browser, { viewport: { width: 1280, height: 720 } });
  const target = await addTarget(page);
  const { token } = await addCustomer(NAME, { handle: "acme", maxBytes: 50e9 }, SCOPES);
  const create = (route, body) => send("POST", restUrl + route, token, body);
  const receiver = await startReceiver();
  await create("/webhooks", { url: receiver.url, types: ["file.created"], description: "Shop" });
  await upload(restUrl, token, [{ path: "/scans", name: "freight.pdf", bytes: 8_300_000 }]);
  await create("/mirrors", { path: "/scans", target });
  await create("/retention", { path: "/scans", olderThanDays: 30, action: "delete" });
  await create("/flows", { description: HOSTILE, from: { path: "/in" }, to: { path: "/orders" } });
  await create("/expectations", { description: "Daily scans", paths: ["/scans/*.pdf"], schedule: "0 18 * * *" });
  const [{ node }] = (await admin("GET", "/status")).items;
  await admin("PATCH", `/nodes/${node}`, { name: "berlin-1" });

  await visit(page, "Overview");
  await see(page, "Repair the receiver");
  await see(page, "berlin-1");
  await checkState(page, "console");
  await repairWebhook(page, receiver);
  await watch(page, "Mirrors", "/scans", "Up to date");
  await see(page.locator(".facts"), "Second disk");
  await watch(page, "Retention", "/scans", "30");
  await watch(page, "Flows", HOSTILE, "/orders");
  await watch(page, "Expectations", "Daily scans", "/scans/*.pdf");
  const views = [
    ["#webhooks", NAME, "webhooks"],
    ["#targets", "Second disk", "targets"],
  ];
  await checkViews(await openConsole(browser, GERMAN_PHONE), views, "on a phone");
  await checkViews(await openConsole(browser, TABLET), views.slice(0, 1), "on a tablet");
}
