// Follows a newcomer from the address of the first start to an encrypted delivery, and counts clicks and fields.
//
// Arguments: URLs of the REST API and the console, the operator's token, and the printed address.

import assert from "node:assert";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PHONE, checkState, openWindow, press, send, withBrowser } from "./browser.mjs";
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
  await admin.sees("This needs a mail server.");
  await admin.check("overview of a new installation");
}

async function addPartner(admin) {
  await admin.page.getByRole("link", { name: "Add a partner" }).click();
  await admin.fill({ Name: "shop" });
  await press(admin.dialog, "Create");
  return admin.takeValues("Connection details of shop");
}

async function cancelFlow(admin, port) {
  const { page } = admin;
  await admin.open("Flows");
  const places = { "What it does": "Send: to the server of a partner", "From folder": "/shop/in", "To folder": "/" };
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

async function createFlow(admin, bank, port) {
  const keys = await bank.tokenWith("key.manage");
  const { publicKey } = await bank.post("/keys", { name: "Bank", generate: "curve25519" }, keys);
  const count = await countActions(admin.page, async () => {
    await goTo(admin.page, "Flows");
    await press(admin.page, "New flow");
    await admin.fill({
      "What it does": "Send: to the server of a partner",
      "From folder": "/shop/in",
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
    await admin.page.getByRole("list", { name: "Way of a file" }).waitFor();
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

  await cancelFlow(admin, target.port);
  const bank = await Customer.create(browser);
  await createFlow(admin, bank, (await send("GET", `${url}/me`, bank.token)).connection.sftpPort);
  await until(async () => (await bank.files()).map(({ path }) => path), ["/payments/pay.xml.pgp"]);
  await admin.soon(admin.seesRow("/shop/in/pay.xml", "pay.xml.pgp"));
  for (const proposed of ["/done/shop/in", "Deliver every version", "Add a number"]) await admin.sees(proposed);
  await admin.check("flow with a finished job");
  await goTo(page, "Overview");
  await admin.soon(admin.seesRow("shop"));
  await admin.sees("Nothing needs your attention.");

  // The partner may not upload to this folder.
  assert(!(await sftp(target, { password: card.Password }, "put pay.xml out/pay.xml")).isSuccess);
  rmSync(directory, { recursive: true });
  await admin.open("History");
  await admin.soon(admin.seesRow("/shop/out/pay.xml"));
  await admin.open("Overview");
  await admin.sees("/shop/out/pay.xml was refused");
  await admin.check("overview with a refused upload");

  const phone = await openWindow(browser, PHONE);
  await phone.goto(address);
  await heading(phone, "Welcome to filegrid");
  await checkState(phone, "first run on a phone");
  for (const field of await phone.locator(".field input").all()) await field.fill("somebody-else");
  await press(phone, "Create and log in");
  await phone.getByText("This address was used already").waitFor();
});
