// What the pages offer a partner, and what they ask before a change takes something away.

import assert from "node:assert";
import { act, press, tokenOf } from "./browser.mjs";
import { PASSWORD, entry, goTo, toast, url } from "./files_customer.mjs";

export const FILES = { "/beta/out/prices.csv": 10 };

async function addPartner(admin) {
  const { page } = admin;
  await admin.open("Accounts");
  await press(page, "New account");
  await admin.fill({ Role: "Partner: sends to “in”, fetches from “out”", Name: "beta", Folder: "/beta" });
  await admin.fill({ Password: PASSWORD });
  await admin.fill({ "End date, protocols": true, "Never these file names": "*.exe, *.bat" });
  await admin.sees("is one pattern, not a list");
  await admin.fill({ "Never these file names": ".exe" });
  await admin.sees("For the ending, write *.exe");
  await press(page, "Create");
  await admin.takeValues("Connection details of beta");

  await entry(page, "beta").click();
  await admin.more("Link for a new password");
  await admin.takeValues("Link for a new password");
  await admin.sees("Issued by anna");
  await press(page, "Withdraw the link");
  await page.getByText("Issued by anna").waitFor({ state: "detached" });
}

async function partnerIsOfferedOnlyWhatWorks({ customer }) {
  const page = await customer.open({ name: "beta" });
  await entry(page, "out").click();
  await act(page, "prices.csv", "Delete");
  await toast(page, "Kept in the bin");
  assert.equal(await page.getByRole("button", { name: "Undo" }).count(), 0);
  assert.equal(await entry(page, "Shared links").count(), 0);
  await goTo(page, "Bin");
  await page.locator(".bin-view").getByText("prices.csv").first().waitFor();
  assert.equal(await page.getByRole("button", { name: "Empty bin" }).count(), 0);
  await page.close();
}

async function renameNamesAccounts(admin) {
  await admin.open("Files");
  await act(admin.page, "beta", "Rename");
  await admin.sees("beta: /beta, /beta/in, /beta/out");
  await admin.check("accounts that a rename affects");
  await admin.answer("This affects 1 account", "Cancel");
}

async function editNamesJobs(admin) {
  const { page, customer } = admin;
  const { id, login } = await customer.addAccount("carl", { scopes: "flow.manage" });
  const flow = { description: "Orders", from: { path: "/orders" }, to: { path: "/erp" } };
  await customer.post("/flows", flow, await tokenOf(url, login, PASSWORD));
  await page.goto(`${url}/#manage/accounts/${id}`);
  await press(page, "Edit");
  await admin.fill({ Folder: "/carl" });
  await press(page, "Save");
  await admin.sees("Flow: Orders");
  assert.equal((await customer.admin("GET", `/accounts/${id}`)).chroot, "/");
  await admin.answer("Save this change?", "Take over, then: Save");
  await toast(page, "Saved.");
  assert.deepEqual((await customer.admin("GET", `/accounts/${id}/dependents`)).items, []);
}

export async function changeRights(admin) {
  await addPartner(admin);
  await partnerIsOfferedOnlyWhatWorks(admin);
  await renameNamesAccounts(admin);
  await editNamesJobs(admin);
}
