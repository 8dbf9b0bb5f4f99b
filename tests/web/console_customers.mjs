// Adds a customer with an account and an API key in the console, changes them, and deletes the customer again.

import assert from "node:assert";
import { HOSTILE, act, checkState, press, send, upload } from "./browser.mjs";
import { GERMAN_PHONE, actOnView, admin, checkViews, fill, follow, logInByFtp } from "./console_steps.mjs";
import { openConsole, restUrl, rowWith, see, submit, takeValues, unfold, visit } from "./console_steps.mjs";

const NAME = "Acme Logistics";
const ORIGIN = "https://shop.example.com";

const countAssociations = async () => (await admin("GET", "/associations")).items.length;
const authenticate = (keys) =>
  send("POST", `${restUrl}/apiaccess/auth`, "", {
    associationKey: keys["Association key"],
    accessKey: keys["Access key"],
    secretKey: keys["Secret key"],
  });

/** Creates the association in one form, and returns its key. A refused form must leave nothing behind. */
async function addAssociation(page) {
  await visit(page, "Associations");
  await press(page, "New association");
  await fill(page, { Name: NAME, Space: "12.5" });
  await page.getByLabel("Unit of Space").selectOption("MB");
  await page.mouse.click(3, 3);
  assert.equal(await page.getByLabel("Short name").inputValue(), "acme");
  await checkState(page, "console new association");
  await unfold(page, "Links and web pages");
  await submit(page, { "Web pages that may call the API": `${ORIGIN}/cart` }, "Create");
  await see(page, "Enter up to 32 origins");
  assert.equal(await countAssociations(), 1);
  await submit(page, { "Web pages that may call the API": ORIGIN }, "Create");
  await see(page, "of 12.5 MB");
  const key = page.url().split("/").at(-1);
  const { handle, maxBytes, corsOrigins, sharing, binDays } = await admin("GET", `/associations/${key}`);
  assert.deepEqual([handle, maxBytes, corsOrigins, sharing, binDays], ["acme", 12_500_000, [ORIGIN], true, 7]);
  return key;
}

async function addAccount(page) {
  await press(page, "New account");
  await fill(page, { Name: "scanner", Description: HOSTILE });
  await checkState(page, "console new account");
  await submit(page, { Password: "1" }, "Create");
  await see(page, "Use at least 8 characters.");
  await press(page, "Generate");
  await press(page, "Create");
  const card = await takeValues(page, "console card");
  assert.equal(card.Login, "scanner@acme");
  assert(card["SFTP port"] && Object.values(card).some((value) => value.startsWith("SHA256:")), JSON.stringify(card));
  const { socket, isAccepted } = await logInByFtp(card.Login, card.Password);
  socket.destroy();
  assert(isAccepted);
  await see(rowWith(page, HOSTILE), "/scanner");
}

/** Adds an API key that expires, replaces its secret, uploads with it, and disables it. */
async function manageKey(page, key) {
  await press(page, "API keys");
  await press(page, "New API key");
  await fill(page, { Description: "Shop", "Valid until": "2099-12-31" });
  await page.getByLabel("Upload files").check();
  await checkState(page, "console new API key");
  await press(page, "Create");
  const oldKeys = await takeValues(page, "console new keys");
  const [{ expiresAt }] = (await admin("GET", `/associations/${key}/users`)).items;
  assert.equal(new Date(expiresAt).getFullYear(), 2099);
  await act(page, "Shop", "Replace the secret key");
  await press(page.getByRole("dialog"), "Replace the secret key");
  const keys = await takeValues(page, "console replaced keys");
  await assert.rejects(authenticate(oldKeys));
  const { token } = await authenticate(keys);
  await upload(restUrl, token, [{ path: "/scanner", name: "freight.pdf", bytes: 8_300_000 }]);
  await act(page, "Shop", "Disable");
  await press(page.getByRole("dialog"), "Disable");
  await see(rowWith(page, "Shop"), "Disabled");
  await assert.rejects(authenticate(keys));
  await see(page, "8.3 MB");
  await checkState(page, "console association");
}

async function findAccount(page) {
  await visit(page, "Accounts");
  await page.getByRole("searchbox").fill("nobody");
  await see(page, "No account has such a name.");
  await page.getByRole("searchbox").fill("SCAN");
  await see(rowWith(page, "scanner@acme"), NAME);
  await checkState(page, "console accounts");
  await follow(page, "scanner");
  await press(page, "Edit");
  await submit(page, { Description: "Scanner at gate 2" }, "Save");
  await see(page.getByRole("main"), "Scanner at gate 2");
  await checkState(page, "console account");
}

async function refuseTakenHandle(page) {
  await visit(page, "Associations");
  await see(page, "8.3 MB of 12.5 MB");
  await press(page, "New association");
  await submit(page, { Name: HOSTILE, "Short name": "acme" }, "Create");
  await see(page, "Another association has or had this short name.");
  await submit(page, { "Short name": "" }, "Create");
  await page.getByRole("heading", { name: HOSTILE }).waitFor();
  await visit(page, "Associations");
  await rowWith(page, HOSTILE).waitFor();
  await checkState(page, "console associations");
  assert.equal(await countAssociations(), 3);
}

async function deleteAssociation(page, key) {
  await follow(page, NAME);
  await press(page, "Edit");
  await unfold(page, "Links and web pages");
  await submit(page, { Space: "", "Web pages that may call the API": "" }, "Save");
  await page.getByText("of 12.5 MB").waitFor({ state: "detached" });
  await actOnView(page, "Disable");
  await see(page, "All its sessions and transfers end at once.");
  await checkState(page, "console disable");
  // The default answer changes nothing.
  await page.keyboard.press("Enter");
  await page.getByRole("dialog").waitFor({ state: "detached" });
  const { enabled, maxBytes, corsOrigins, handle } = await admin("GET", `/associations/${key}`);
  assert.deepEqual([enabled, maxBytes, corsOrigins, handle], [true, null, [], "acme"]);
  await actOnView(page, "Disable");
  await press(page.getByRole("dialog"), "Disable");
  await see(page, "This association is disabled");
  await checkState(page, "console disabled association");
  await actOnView(page, "Delete");
  await submit(page, { "Type its name to confirm": "Acme" }, "Delete for good");
  await see(page, "That is not the name");
  await submit(page, { "Type its name to confirm": NAME }, "Delete for good");
  await rowWith(page, HOSTILE).waitFor();
  await rowWith(page, NAME).waitFor({ state: "detached" });
}

export async function checkCustomers(browser) {
  const page = await openConsole(browser);
  const key = await addAssociation(page);
  await addAccount(page);
  await manageKey(page, key);
  await findAccount(page);
  await refuseTakenHandle(page);
  const phone = await openConsole(browser, GERMAN_PHONE);
  const views = [
    ["#associations", "@acme", "associations"],
    [`#associations/${key}`, "Scanner at gate 2", "association"],
  ];
  await checkViews(phone, views, "on a phone");
  await phone.close();
  await deleteAssociation(page, key);
}
