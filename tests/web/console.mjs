// Uses the console in Chromium as an operator would: adds a colleague and a customer, watches the customer's clients and
// webhook, ends a session, and removes both again. README shows one of its pictures.
//
// Arguments: URL of the console, token of the first operator, URL of the REST API, port of FTP, and an empty directory
// in which storage targets may be. Webhooks may reach this machine.

import assert from "node:assert";
import { once } from "node:events";
import { createServer } from "node:http";
import { connect } from "node:net";
import { HOSTILE, PHONE, act, checkState, openWindow, press, send, upload, withBrowser } from "./browser.mjs";

const [url, firstToken, restUrl, ftpPort, directory] = process.argv.slice(2);
const PASSWORD = "correct horse";

const admin = (method, path, body) => send(method, `${url}/admin${path}`, firstToken, body);
const visit = (page, name) => page.getByRole("navigation").getByRole("link", { name, exact: true }).click();
const rowWith = (page, hasText) => page.getByRole("row").filter({ hasText });

async function logIn(page, token) {
  await page.locator("#token").fill(token);
  await page.keyboard.press("Enter");
}

/** Fills the fields of the open dialog by their labels, and presses a button. */
async function submit(page, values, action) {
  const dialog = page.getByRole("dialog");
  for (const [label, value] of Object.entries(values)) await dialog.getByLabel(label, { exact: true }).fill(value);
  await press(dialog, action);
}

/** Returns the values that a dialog shows once, and closes it. */
async function takeValues(page, state) {
  await page.locator(".copyable").first().waitFor();
  const values = await page.$$eval(".copyable input", (inputs) => inputs.map((input) => input.value));
  await checkState(page, state);
  await press(page, "Done");
  return values;
}

/** Logs in as the first operator, creates another one, and continues as that one. */
async function becomeNamedOperator(page) {
  await page.goto(url);
  await logIn(page, "op_wröng");
  await page.getByText("This token is not valid.").waitFor();
  await checkState(page, "console login");
  await logIn(page, firstToken);
  await page.getByText("Nothing needs your attention.").waitFor();
  await checkState(page, "console without work");
  await visit(page, "Operators");
  await press(page, "New operator");
  await submit(page, { Name: "maria" }, "Create");
  const [token] = await takeValues(page, "console new token");
  await page.getByRole("button", { name: "Account operator" }).click();
  await page.getByRole("menuitem", { name: "Log out" }).click();
  await logIn(page, token);
  await rowWith(page, "maria").getByText("That is you").waitFor();
  await checkState(page, "console operators");
  return token;
}

/** Creates an association with a quota, an account and an API user. Returns its key, and a token of the user. */
async function createCustomer(page) {
  await visit(page, "Associations");
  await press(page, "New association");
  await submit(page, { Name: "Acme Logistics" }, "Create");
  await press(page, "Settings");
  await page.getByLabel("Unit of Space").selectOption("MB");
  await checkState(page, "console settings");
  await submit(page, { "Short name": "acme", Space: "12.5", "Allowed networks": "127.0.0.0/8, 10.0.0.0/8" }, "Save");
  await page.getByText("of 12.5 MB").waitFor();
  await press(page, "New account");
  await page.getByLabel("Rights").waitFor();
  await checkState(page, "console new account");
  await submit(page, { Name: "scanner", Password: PASSWORD, "Root folder": "/scans", Description: HOSTILE }, "Create");
  await act(page, "scanner", "Edit");
  await submit(page, { Description: "Scanner at gate 2" }, "Save");
  await rowWith(page, "scanner@acme").getByText("Scanner at gate 2").waitFor();
  await press(page, "New API user");
  for (const scope of ["webhook.manage", "mirror.manage"]) await page.getByLabel(scope).check();
  await checkState(page, "console new API user");
  await submit(page, { Description: "Shop" }, "Create");
  const [AssociationKey, AccessKey, SecretKey] = await takeValues(page, "console new keys");
  const association = await admin("GET", `/associations/${AssociationKey}`);
  assert.deepEqual([association.maxBytes, association.createdBy], [12_500_000, "maria"]);
  const { token } = await send("POST", `${restUrl}/apiaccess/auth`, "", { AssociationKey, AccessKey, SecretKey });
  return { key: AssociationKey, token };
}

/** Logs in by FTP, and returns the connection when the server has replied to the password. */
async function logInByFtp(name, password) {
  const socket = connect(ftpPort, "127.0.0.1");
  socket.write(`USER ${name}\r\nPASS ${password}\r\n`);
  let replies = "";
  socket.on("data", (bytes) => (replies += bytes));
  while (!/^[25]30 /m.test(replies)) await once(socket, "data");
  return socket;
}

/** Starts a receiver of webhooks that replies with its `status`. */
async function startReceiver() {
  const receiver = { status: 503 };
  const server = createServer((_, response) => response.writeHead(receiver.status).end(HOSTILE));
  await once(server.listen(0, "127.0.0.1"), "listening");
  return Object.assign(receiver, { url: `http://127.0.0.1:${server.address().port}/files/arrived` });
}

/** Lets a webhook fail, finds the reason, and sends its event again. */
async function repairWebhook(page, receiver) {
  await visit(page, "Webhooks");
  await rowWith(page, receiver.url).getByText("Fails").waitFor();
  await checkState(page, "console webhooks");
  await page.getByRole("link", { name: receiver.url }).click();
  await rowWith(page, "/scans/freight.pdf").getByText(HOSTILE).waitFor();
  await checkState(page, "console deliveries");
  receiver.status = 204;
  await act(page, "/scans/freight.pdf", "Send again");
  await rowWith(page, "/scans/freight.pdf").getByText("Delivered").first().waitFor();
}

async function watchMirror(page, token) {
  const target = await admin("POST", "/targets", { name: "second disk", kind: "directory", path: directory });
  await send("POST", `${restUrl}/mirrors`, token, { path: "/scans", target: target.id });
  await visit(page, "Mirrors");
  await rowWith(page, "/scans").getByText("Up to date").waitFor();
  await checkState(page, "console mirrors");
  await page.getByRole("link", { name: "/scans" }).click();
  await page.getByText("No object is known to be missing.").waitFor();
  await checkState(page, "console mirror");
}

async function endSession(page, socket) {
  await visit(page, "Sessions");
  await rowWith(page, "Acme Logistics").waitFor();
  await checkState(page, "console sessions");
  await rowWith(page, "Acme Logistics").getByRole("button").click();
  await page.getByRole("menuitem", { name: "End session" }).click();
  await Promise.all([once(socket, "close"), press(page, "End session")]);
  await page.getByText("Nobody is connected.").waitFor();
  (await logInByFtp(HOSTILE, "guess")).destroy();
  await visit(page, "Failures");
  await rowWith(page, HOSTILE).waitFor();
  await checkState(page, "console failures");
  await page.getByRole("searchbox").fill("no such text");
  await page.getByText("Nothing matches the filter.").waitFor();
}

/** Shows the main views on a phone, in the dark and in German. */
async function checkPhone(browser, token, key) {
  const phone = await openWindow(browser, { ...PHONE, locale: "de-DE" });
  await phone.goto(url);
  await logIn(phone, token);
  await phone.getByText("In Betrieb").waitFor();
  await checkState(phone, "console on a phone");
  await phone.goto(`${url}/#associations`);
  await phone.getByText("@acme").waitFor();
  await checkState(phone, "console associations on a phone");
  await phone.goto(`${url}/#associations/${key}`);
  await phone.getByText("Scanner at gate 2").waitFor();
  await checkState(phone, "console association on a phone");
  await phone.close();
}

async function deleteCustomer(page, key) {
  await page.goto(`${url}/#associations/${key}`);
  await press(page, "New account");
  await submit(page, { Name: "scanner", Password: PASSWORD }, "Create");
  await page.getByRole("dialog").getByText("The server replies:").waitFor();
  await checkState(page, "console refusal");
  await press(page, "Cancel");
  await press(page, "Actions");
  await page.getByRole("menuitem", { name: "Disable" }).click();
  await page.getByText("Disabled").waitFor();
  await press(page, "Actions");
  await page.getByRole("menuitem", { name: "Delete" }).click();
  await submit(page, { "Type its name to confirm": "Acme" }, "Delete for good");
  await page.getByText("That is not the name").waitFor();
  await submit(page, { "Type its name to confirm": "Acme Logistics" }, "Delete for good");
  await rowWith(page, "first").waitFor();
  await rowWith(page, "Acme Logistics").waitFor({ state: "detached" });
}

await withBrowser(async (browser) => {
  const page = await openWindow(browser, { viewport: { width: 1100, height: 720 } });
  const operatorToken = await becomeNamedOperator(page);
  const { key, token } = await createCustomer(page);
  const receiver = await startReceiver();
  await send("POST", `${restUrl}/webhooks`, token, { url: receiver.url, types: ["file.created"], description: "Shop" });
  await upload(restUrl, token, [{ path: "/scans", name: "freight.pdf", bytes: 8_300_000 }]);
  await page.getByText("8.3 MB").first().waitFor();
  await checkState(page, "console association");
  const socket = await logInByFtp("scanner@acme", PASSWORD);
  (await logInByFtp("scanner@acme", "old password")).destroy();
  await visit(page, "Overview");
  await page.getByText("1 webhook fails.").waitFor();
  await rowWith(page, "scanner").waitFor();
  await checkState(page, "console");
  await visit(page, "Associations");
  await page.getByText("8.3 MB of 12.5 MB").waitFor();
  await checkState(page, "console associations");
  await repairWebhook(page, receiver);
  await watchMirror(page, token);
  await endSession(page, socket);
  await checkPhone(browser, operatorToken, key);
  await deleteCustomer(page, key);

  await page.reload();
  await rowWith(page, "first").waitFor();
  await admin("DELETE", "/operators/maria");
  await page.getByText("Your token is no longer valid.").waitFor();
});
