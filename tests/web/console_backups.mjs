// Protects an installation in the console. ENDPOINT is the URL of a store that refuses the prefix `closed`.

import assert from "node:assert";
import { HOSTILE, checkState, press } from "./browser.mjs";
import { GERMAN_PHONE, addCustomer, admin, openConsole, see, submit, unfold } from "./console_steps.mjs";

/** @param {import("playwright-core").Browser} browser */
export async function checkBackups(browser) {
  await addCustomer(HOSTILE, {});
  const page = await openConsole(browser);
  await see(page, "No backup has been written");
  await see(page.locator(".backups"), HOSTILE);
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

  const [{ id }] = (await admin("GET", "/targets")).items;
  await admin("PATCH", `/targets/${id}`, { protects: false });
  const phone = await openConsole(browser, GERMAN_PHONE);
  await press(phone, "Diese Installation schützen");
  await phone.getByLabel("Ziel", { exact: true }).selectOption({ label: "protection" });
  await press(phone, "Testen und schützen");
  await press(phone, "Fertig");
  await see(phone.locator(".backups.good"), "Letzte Sicherung:");
  await checkState(phone, "console protected on a phone");
}
