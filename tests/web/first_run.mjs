// Follows a newcomer from the address of the first start to an encrypted delivery, and counts clicks and fields.
//
// Arguments: URLs of the REST API and the console, the operator's token, and the printed address.

import assert from "node:assert";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PHONE, checkState, logIn, openWindow, press, send, withBrowser } from "./browser.mjs";
import { Customer, PASSWORD, goTo, heading, until, url } from "./files_customer.mjs";
import { sftp } from "./login_clients.mjs";
import { Administrator } from "./manage_steps.mjs";

const address = process.argv[5];

/** Runs steps, and returns the number of the buttons, links and fields that they have used in the page. */
async function countActions(page, steps) {
  await page.evaluate(() => {
    const used = (window.used = []);
    const note = ({ type, target }) => {
      const control = target.closest(type === "click" ? "button, a, summary" : "input, select, textarea");
      if (control && (type === "click" || control !== used.at(-1))) used.push(control);
    };
    for (const type of ["click", "input"]) document.addEventListener(type, note, true);
  });
  await steps();
  return page.evaluate(() => window.used.length);
}

async function createAdministrator(admin) {
  const { page } = admin;
  await page.goto(address);
  await heading(page, "Welcome to filegrid");
  await admin.check("first run");
  const count = await countActions(page, async () => {
    await admin.fill(
      { Company: "Acme", "Your account name": "anna", "Password, at least 8 characters": PASSWORD },
      page,
    );
    await press(page, "Create and log in");
    await heading(page, "First steps");
  });
  // Opening the address is one more.
  assert.equal(count + 1, 5);
  await admin.sees("This needs a mail server. Add the settings");
  const backup = page.getByRole("link", { name: "Set up a backup in the console" });
  assert.equal(await backup.getAttribute("href"), process.argv[3]);
  await admin.check("overview of a new installation");
}

async function assertButtonsInView({ page, dialog }) {
  const size = page.viewportSize();
  await page.setViewportSize({ ...size, height: 400 });
  await dialog.evaluate((one) => one.scrollTo(0, 0));
  const { y, height } = await dialog.getByRole("button", { name: "Create", exact: true }).boundingBox();
  assert(y + height <= 400, `the button ends at ${y + height}`);
  await page.setViewportSize(size);
}

/** A partner sees the company before the login, and reaches a file in a folder with a few keys. */
async function visitAsPartner(browser, card) {
  const page = await openWindow(browser);
  await page.goto(url);
  await heading(page, "Log in to Acme");
  await checkState(page, "login with a brand");
  await logIn(page, card.Login, card.Password);
  await page.getByText(/^\S+ \S+ used$/).waitFor();
  await page.getByRole("row", { name: /out/ }).waitFor();
  for (const key of ["ArrowDown", "ArrowDown", "Enter"]) await page.keyboard.press(key);
  await heading(page, "out");
  await page.getByRole("row", { name: /prices/ }).waitFor();
  await until(() => page.evaluate(() => document.activeElement.role), "grid");
  await page.getByRole("button", { name: "Skip the navigation" }).focus();
  await checkState(page, "button that skips the navigation");
  await page.keyboard.press("Enter");
  assert.match(await page.evaluate(() => document.activeElement.textContent), /^prices/);
}

async function warnsOfPrivateTarget(admin) {
  await admin.open("Targets");
  await press(admin.page, "New target");
  await admin.fill({ Name: "NAS", Host: "10.1.2.3", Login: "nas", Password: PASSWORD });
  await press(admin.dialog, "Create");
  await admin.sees("setting target_networks");
  await admin.check("warning of a private address");
  await admin.answer("may not connect to 10.1.2.3", "Cancel");
  await admin.sees("Nothing was saved.");
  await admin.answer("New target", "Cancel");
}

async function addPartner(admin) {
  await admin.page.getByRole("link", { name: "Add a partner" }).click();
  await admin.fill({ Name: "shop" });
  await assertButtonsInView(admin);
  await press(admin.dialog, "Create");
  return admin.takeValues("Connection details of shop");
}

async function cancelFlow(admin, port) {
  const { page } = admin;
  await admin.open("Flows");
  const places = { "What it does": "Send: to the server of a partner", "From folder": "/partners/shop/in", "To folder": "/" };
  await press(page, "New flow");
  await admin.fill({ ...places, Host: `127.0.0.1:${port}`, Login: "nobody", Password: PASSWORD });
  // This hint arrives late, and could move the button away in the middle of a click.
  await admin.sees("This folder exists");
  await press(admin.dialog, "Create");
  await admin.answer("Is this the key of", "Cancel");
  await admin.sees("The key of the server is not confirmed.");
  await admin.answer("New flow", "Cancel");
  await admin.open("Targets");
  await admin.soon(admin.sees("There are no targets yet."));
}

/** A source that stays would block the next upload of its name, also in a folder above the partners' roots. */
async function proposesToMoveSources(admin) {
  await goTo(admin.page, "Flows");
  await press(admin.page, "New flow");
  await admin.fill({ "From folder": "/partners" });
  assert.match(await admin.dialog.getByLabel("Afterwards").inputValue(), /^Move/);
  assert.equal(await admin.dialog.getByLabel("Move it to").inputValue(), "/done/partners");
  await press(admin.dialog, "Cancel");
}

async function createFlow(admin, bank, port) {
  const keys = await bank.tokenWith("key.manage");
  const { publicKey } = await bank.post("/keys", { name: "Bank", generate: "curve25519" }, keys);
  const count = await countActions(admin.page, async () => {
    await goTo(admin.page, "Flows");
    await press(admin.page, "New flow");
    await admin.fill({
      "What it does": "Send: to the server of a partner",
      "From folder": "/partners/shop/in",
      "To folder": "/payments",
      Host: `127.0.0.1:${port}`,
      Login: `anna@${bank.key}`,
      Password: PASSWORD,
      "Encrypt for the partner's OpenPGP key": publicKey,
    });
    await admin.check("form of a flow with a new server");
    await press(admin.dialog, "Create");
    await admin.answer("Is this the key of", "Trust this key");
    await admin.sees("Send 1 existing file to");
    await admin.sees(/files arrive in \S*\/payments\. That folder does not exist/);
    await admin.check("question about existing files");
    assert.deepEqual(await bank.files(), []);
    await admin.answer("existing file", "Send them");
    await admin.page.getByRole("list", { name: "Processing steps" }).waitFor();
  });
  console.log(`a flow with a new target and key takes ${count} actions`);
  assert(count >= 10 && count <= 14, `${count} actions`);
}

await withBrowser(async (browser) => {
  const page = await openWindow(browser);
  const admin = Object.assign(new Administrator(), { page, dialog: page.getByRole("dialog").last() });
  await createAdministrator(admin);
  const card = await addPartner(admin);

  const directory = mkdtempSync(join(tmpdir(), "first-run"));
  writeFileSync(join(directory, "pay.xml"), "<pay/>");
  const target = { directory, port: card["SFTP port"], login: card.Login };
  const { isSuccess, output } = await sftp(target, { password: card.Password }, "put pay.xml in/");
  assert(isSuccess, output);

  await warnsOfPrivateTarget(admin);
  await proposesToMoveSources(admin);
  await cancelFlow(admin, target.port);
  const bank = await Customer.create(browser);
  await createFlow(admin, bank, (await send("GET", `${url}/me`, bank.token)).connection.sftpPort);
  await until(async () => (await bank.files()).map(({ path }) => path), ["/payments/pay.xml.pgp"]);
  await admin.soon(admin.seesRow("/partners/shop/in/pay.xml", "pay.xml.pgp"));
  for (const proposed of ["/done/partners/shop/in", "Deliver every version", "Add a number"]) await admin.sees(proposed);
  await admin.check("flow with a finished job");
  await goTo(page, "Overview");
  await admin.soon(admin.seesRow("shop"));
  await admin.sees("Nothing needs your attention.");

  // The partner may not upload to this folder.
  assert(!(await sftp(target, { password: card.Password }, "put pay.xml out/pay.xml")).isSuccess);
  rmSync(directory, { recursive: true });
  await admin.open("History");
  await admin.soon(admin.seesRow("/partners/shop/out/pay.xml"));
  await admin.open("Overview");
  await admin.sees("/partners/shop/out/pay.xml was refused");
  await admin.check("overview with a refused upload");

  const { token } = await send("POST", `${url}/apiaccess/login`, "", { username: "anna", password: PASSWORD });
  const upload = { method: "PUT", headers: { Authorization: `Bearer ${token}` }, body: "1" };
  assert((await fetch(`${url}/dav/partners/shop/out/prices.csv`, upload)).ok);
  await visitAsPartner(browser, card);

  const phone = await openWindow(browser, PHONE);
  await phone.goto(address);
  await heading(phone, "Welcome to filegrid");
  await checkState(phone, "first run on a phone");
  for (const field of await phone.locator(".field input").all()) await field.fill("somebody-else");
  await press(phone, "Create and log in");
  await phone.getByText("This address was used already").waitFor();
});
