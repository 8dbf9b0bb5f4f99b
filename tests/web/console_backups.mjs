// Protects an installation in the console. ENDPOINT is the URL of a store that refuses the prefix `closed`.

import assert from "node:assert";
import { HOSTILE, checkState, press, upload } from "./browser.mjs";
import { GERMAN_PHONE, addCustomer, admin, openConsole, openView, restUrl, see, submit, unfold } from "./console_steps.mjs";

/** Undoes an overwrite in the bin of a customer. */
async function checkUndo(page) {
  const { key, token } = await addCustomer("Acme", { keepReplaced: true });
  const headers = { Authorization: `Bearer ${token}` };
  for (const content of ["the ledger", "garbage"]) await upload(restUrl, token, [{ content, path: "/", name: "ledger.csv" }]);
  await openView(page, `#associations/${key}/bin`, "ledger.csv");
  await press(page, "Undo an accident");
  await see(page, "Restores everything that one account");
  await checkState(page, "console undo form");
  await press(page, "Preview");
  await see(page, "1 present file goes to the bin.");
  await checkState(page, "console undo preview");
  await press(page, "Restore all");
  await see(page, "Restored 1 item.");
  const restored = await fetch(`${restUrl}/api/download/single?path=/ledger.csv`, { headers });
  assert.equal(await restored.text(), "the ledger");
}

/** @param {import("playwright-core").Browser} browser */
export async function checkBackups(browser) {
  await addCustomer(HOSTILE, {});
  const page = await openConsole(browser);
  await see(page, "No backup has been written");
  await see(page.locator(".backups"), HOSTILE);
  await see(page, "Everything runs, but no backup protects the installation.");
  await checkState(page, "console unprotected");

  await press(page, "Protect this installation");
  await checkState(page, "console protection form");
  await unfold(page, "More");
  const keys = { "Access key ID": "id", "Secret access key": "secret" };
  const bucket = { "URL of the store": process.env.ENDPOINT, Bucket: "files", ...keys };
  await submit(page, { ...bucket, Prefix: "closed" }, "Test and protect");
  await see(page, "cannot use the bucket");
  assert.deepEqual((await admin("GET", "/targets")).items, []);
  await submit(page, { Prefix: "site" }, "Test and protect");
  await see(page, "Keep the secrets key elsewhere");
  assert.match(await page.getByRole("textbox", { name: "Restore command" }).inputValue(), /--from s3:\/\/files\/site /);
  await checkState(page, "console restore command");
  await press(page, "Done");
  await see(page.locator(".backups.good"), "Last backup:");

  await see(page.locator(".backups.good"), "A restore can return to any time since");
  await see(page, "Nothing needs your attention.");

  const [{ id }] = (await admin("GET", "/targets")).items;
  await admin("PATCH", `/targets/${id}`, { keepDays: 0 });
  await page.reload();
  await press(page, "Keep the past");
  await checkState(page, "console days of the past");
  await page.getByRole("dialog").getByRole("button", { name: "Keep the past" }).click();
  await see(page.locator(".backups.good"), "A restore can return to any time since");
  await checkUndo(page);

  await admin("PATCH", `/targets/${id}`, { protects: false });
  const phone = await openConsole(browser, GERMAN_PHONE);
  await press(phone, "Diese Installation schützen");
  await phone.getByLabel("Ziel", { exact: true }).selectOption({ label: "protection" });
  await press(phone, "Testen und schützen");
  await press(phone, "Fertig");
  await see(phone.locator(".backups.good"), "Letzte Sicherung:");
  await checkState(phone, "console protected on a phone");
}
