// Looks at a node whose disk is too full for uploads, names it, and takes it out of service. Also looks at a cluster.

import assert from "node:assert";
import { HOSTILE, checkState, press, upload } from "./browser.mjs";
import { GERMAN_PHONE, TABLET, addCustomer, admin, checkViews, follow, openConsole } from "./console_steps.mjs";
import { restUrl, rowWith, see, submit, visit } from "./console_steps.mjs";

const ALL_IS_WELL = "Everything runs, but no backup protects the installation.";

const card = (page, hasText) => page.locator(".machines .tile").filter({ hasText });

/** With several nodes, the form of a new association names those that are in service, the emptiest one first. */
async function checkChoiceOfHome(page) {
  await visit(page, "Associations");
  await press(page, "New association");
  await page.getByLabel("Home node").waitFor();
  const choices = await page.getByLabel("Home node").locator("option").allTextContents();
  assert.match(choices.join(), /^berlin-2 \(0 associations\),berlin-1 \(1 association/);
  await submit(page, { Name: "Globex" }, "Create");
  await see(page.locator(".facts"), "berlin-2");
}

/**
 * Looks at two healthy nodes, berlin-1 and berlin-2, and takes the second one out of service for a while.
 * @param {import("playwright-core").Browser} browser
 */
export async function checkCluster(browser) {
  const page = await openConsole(browser);
  for (const name of ["berlin-1", "berlin-2"]) await see(card(page, name), /\d [GMT]B free/);
  await see(page, "Every file has 2 copies");
  await see(page, ALL_IS_WELL);
  await checkState(page, "console with two nodes");
  await checkChoiceOfHome(page);

  await visit(page, "Overview");
  await follow(card(page, "berlin-2"), "berlin-2");
  await see(page, "60 days left");
  await see(page, "2 of 2");
  await press(page, "Take out of service");
  // All processes of this test share one machine.
  await see(page.getByRole("dialog"), "would lose its last running replica in sync");
  await press(page.getByRole("dialog"), "Take out of service");
  await see(page.locator(".facts"), "Out of service");
  await visit(page, "Associations");
  await press(page, "New association");
  await submit(page, { Name: "Initech" }, "Create");
  await see(page.locator(".facts"), "berlin-1");
}

/**
 * Looks at the same cluster after berlin-2 has stopped, and then loses the connection to berlin-1 too.
 * @param {import("playwright-core").Browser} browser
 */
export async function checkOutage(browser) {
  const page = await openConsole(browser);
  await see(page, "The node has no contact with the cluster.");
  await see(page, "no machine may fail");
  await checkState(page, "console with a silent node");
  await follow(card(page, "berlin-2"), "berlin-2");
  await rowWith(page, "berlin-1").filter({ hasText: "its node is down" }).waitFor();
  await checkState(page, "console with the copies of a silent node");
  await visit(page, "Overview");
  await page.context().setOffline(true);
  await see(page, "The state of the nodes is unknown.");
  assert.equal(await page.getByText(ALL_IS_WELL).count(), 0);
  await checkState(page, "console without a status");
}

export async function checkNodes(browser) {
  const { token } = await addCustomer("Acme Logistics", { handle: "acme" });
  await assert.rejects(upload(restUrl, token, [{ path: "/", name: "a.txt", bytes: 1 }]), /507/);
  const [status] = (await admin("GET", "/status")).items;
  const page = await openConsole(browser);
  await see(page.locator(".troubles .bad"), "the disk is nearly full, so uploads are refused");
  await see(card(page, status.hostName), /\d [GMT]B free/);
  assert.equal(await page.getByText(ALL_IS_WELL).or(page.getByText("In service")).count(), 0);
  await checkState(page, "console with a full disk");

  await follow(card(page, status.hostName), status.hostName);
  await press(page, "Rename");
  await submit(page, { Name: HOSTILE }, "Save");
  await see(page.locator(".banner.bad"), HOSTILE);
  await press(page, "Take out of service");
  await press(page.getByRole("dialog"), "Take out of service");
  await see(page.locator(".facts"), "Out of service");
  await press(page, "Return to service");
  await page.locator(".facts").getByText("Out of service").waitFor({ state: "detached" });

  await see(page, "Refuses uploads below");
  await page.getByRole("img", { name: "Traffic by minute" }).waitFor();
  await rowWith(page, status.certificates[0].name).waitFor();
  await checkState(page, "console node");

  await admin("PATCH", `/nodes/${status.node}`, { name: "berlin-1" });
  const views = (text) => [
    ["#overview", text, "overview"],
    [`#nodes/${status.node}`, text, "node"],
  ];
  await checkViews(await openConsole(browser, GERMAN_PHONE), views("Festplatte ist fast voll"), "on a phone");
  await checkViews(await openConsole(browser, TABLET), views("disk is nearly full"), "on a tablet");
}
