// Admits colleagues to the console: one who may change everything, one who may only look, and a provider of logins.

import assert from "node:assert";
import { act, checkState, openWindow, press, send, upload } from "./browser.mjs";
import { DESKTOP, PASSWORD, addCustomer, admin, directory, fill, firstToken, logIn } from "./console_steps.mjs";
import { logInByFtp, openConsole, openView, restUrl, rowWith, see, takeValues, url, visit } from "./console_steps.mjs";

/** Buttons and items of menus that change nothing. Buttons that open a menu have no text. */
const READING = /^(History|Bin|Connection details|CSV|Accounts|API keys|Traffic|)$/;

async function addOperator(page, name, role) {
  await press(page, "New operator");
  await fill(page, { Name: name });
  await page.getByLabel("Role").selectOption({ label: role });
  await press(page, "Create");
  return (await takeValues(page, "console new token"))["Operator token"];
}

/** Logging in through a provider is part of the tests of single sign-on. */
async function addProvider(page) {
  await visit(page, "Single sign-on");
  await press(page, "New provider");
  const client = { "Client ID": "console", "Client secret": "secret" };
  await fill(page, { Name: "Company", "Issuer URL": `${restUrl}/nowhere`, ...client, Group: "audit" });
  await checkState(page, "console new provider");
  await press(page, "Create");
  const values = await takeValues(page, "console redirect URI");
  const [{ id, rules }] = (await admin("GET", "/providers")).items;
  assert.deepEqual(values, { "Redirect URI": `${url}/admin/oidc/${id}/callback` });
  assert.deepEqual([rules[0].group, rules[0].role], ["audit", "viewer"]);
  await press(page, "Test");
  await see(page, "The test has failed.");
  await checkState(page, "console test of a provider");
  await press(page, "Done");
}

async function selectInUserMenu(page, item) {
  await page.getByRole("button", { name: /^Account / }).click();
  await page.getByRole("menuitem", { name: item }).click();
}

/** Returns the names of the buttons of a view, and of the items of their menus. */
async function controlsOf(page) {
  const main = page.getByRole("main");
  const names = await main.getByRole("button").allTextContents();
  for (const opener of await main.locator("[aria-haspopup=menu]:visible").all()) {
    await opener.click();
    await page.getByRole("menuitem").first().waitFor();
    names.push(...(await page.getByRole("menuitem").allTextContents()));
    await page.keyboard.press("Escape");
  }
  return names;
}

/** Fills each list, and looks for a control in it that a viewer could not use. */
async function checkViewer(browser, viewerToken) {
  const { key, token } = await addCustomer("Acme Logistics", { handle: "acme" }, "share.manage webhook.manage");
  const files = ["kept.txt", "gone.txt"].map((name) => ({ path: "/", name, bytes: 1 }));
  const webhook = await send("POST", `${restUrl}/webhooks`, token, { url: `${restUrl}/nowhere` });
  await admin("POST", "/targets", { name: "Second disk", kind: "directory", path: directory });
  await upload(restUrl, token, files);
  await send("POST", `${restUrl}/api/delete`, token, { Filelist: ["/gone.txt"] });
  await send("POST", `${restUrl}/shares`, token, { paths: ["/kept.txt"] });
  const { socket } = await logInByFtp("scanner@acme", PASSWORD);
  const [[{ node }], [account]] = await Promise.all(
    ["/status", `/associations/${key}/accounts`].map(async (path) => (await admin("GET", path)).items),
  );
  const page = await openConsole(browser, DESKTOP, viewerToken);
  await see(page, "You can look, but not change anything.");
  const views = [
    [`nodes/${node}`, "Refuses uploads below"],
    ["overview", "In service"],
    ["associations", "@acme"],
    [`associations/${key}/accounts/${account.id}`, "scanner@acme"],
    [`associations/${key}/bin`, "gone.txt"],
    ["links", "kept.txt"],
    ["sessions", "Acme Logistics"],
    ["operators", "That is you"],
    [`webhooks/${webhook.id}`, "kept.txt"],
    ["targets", "Second disk"],
    ["providers", "Company"],
    [`associations/${key}`, "scanner"],
  ];
  for (const [address, text] of views) {
    await openView(page, `#${address}`, text);
    const changing = (await controlsOf(page)).filter((name) => !READING.test(name));
    assert.deepEqual(changing, [], `a viewer has controls at #${address}`);
  }
  await press(page, "API keys");
  await see(page, "AK_");
  assert.deepEqual((await controlsOf(page)).filter((name) => !READING.test(name)), []);
  await checkState(page, "console of a viewer");
  socket.destroy();
}

/** A provider returns the token in the address, where it must not stay. Words in a link are not the server's. */
async function checkReturns(page, token) {
  const load = async (hash) => {
    await page.goto("about:blank");
    await page.goto(`${url}/${hash}`);
  };
  await load("#sso-error=call%20this%20number");
  await see(page, /^Single sign-on has failed\.$/);
  await load(`#token=${token}`);
  await page.getByRole("button", { name: "Account maria" }).waitFor();
  assert.equal(page.url(), `${url}/`);
}

export async function checkRoles(browser) {
  const page = await openWindow(browser, DESKTOP);
  await page.goto(url);
  await logIn(page, "op_wröng");
  await see(page, "This token is not valid.");
  await logIn(page, firstToken);
  await see(page, "Everything runs, but no backup protects the installation.");
  const [docs] = await Promise.all([page.context().waitForEvent("page"), selectInUserMenu(page, "API")]);
  await docs.waitForURL(`${url}/docs`);
  await docs.close();
  await visit(page, "Operators");
  const token = await addOperator(page, "maria", "May change everything");
  const viewerToken = await addOperator(page, "audit", "May only look");
  await see(rowWith(page, "audit"), "May only look");
  await checkState(page, "console operators");
  await addProvider(page);
  await checkViewer(browser, viewerToken);

  await selectInUserMenu(page, "Log out");
  await page.getByRole("link", { name: "Log in with Company" }).waitFor();
  await checkState(page, "console login");
  await checkReturns(page, token);
  await visit(page, "Operators");
  await page.reload();
  await act(page, "maria", "Delete");
  await press(page.getByRole("dialog"), "Delete");
  await see(page, "Your token is no longer valid.");
}
