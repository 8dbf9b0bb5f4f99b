// Tasks of an administrator with many people: an import, the edit of a role, and a directory.
//
// The variable DIRECTORY has the fields of a provider, whose directory has `dora` in the group `staff`.

import assert from "node:assert";
import { HOSTILE, checkState, logIn, openWindow, press, send } from "./browser.mjs";
import { FILE_SCOPES, entry, url } from "./files_customer.mjs";
import { openProfile } from "./login_steps.mjs";

async function importPartners(admin) {
  const { page } = admin;
  await admin.open("Accounts");
  await press(page, "Import");
  const choose = (text) =>
    page.getByLabel("CSV file").setInputFiles({ name: "partners.csv", mimeType: "text/csv", buffer: Buffer.from(text) });
  await choose("username;email\nacme;nowhere\nacme;");
  await admin.sees("Line 3: line 2 has the same username");
  await admin.check("faults of an import");
  await choose("Username;Description\nacme;Acme Inc.\nanna;\nbeta;");
  await admin.sees("2 accounts will be created. 1 exists already.");
  await admin.sees("Partner, /partners/beta");
  await admin.check("preview of an import");
  await press(admin.dialog, "Create");
  await admin.seesRow("acme", "Acme Inc.", "/partners/acme", "Partner");
}

async function editRole(admin) {
  const { page } = admin;
  await entry(page, "beta").click();
  await admin.submit("Edit", { Limits: true, Space: "1" });
  await admin.sees("Differs from its role in");
  await admin.open("Roles");
  await admin.seesRow("Partner", "Read only, 2 folders", "2");
  await admin.check("roles");
  await entry(page, "Partner").click();
  await admin.submit("Edit", { Limits: true, Space: "5" }, "form of a role");
  await admin.answer("Change 1 account?", "Save");
  await admin.sees("5 GB");
  await admin.check("details of a role");

  await admin.open("Roles");
  await admin.submit("New role", { Name: "supplier", Description: HOSTILE, Limits: true, Space: "2" });
  await admin.seesRow("supplier", HOSTILE);
  await admin.open("Accounts");
  await admin.seesRow("acme", "of 5 GB");
  await admin.seesRow("beta", "Partner, 1 exception", "of 1 GB");
  // The form shows the role's values, and stores as an exception only what the user changes.
  await press(page, "New account");
  await admin.fill({ Role: `supplier: ${HOSTILE}`, Name: "gamma", Limits: true });
  assert.equal(await page.getByLabel("Space", { exact: true }).inputValue(), "2");
  await admin.fill({ Space: "" });
  await press(page, "Create");
  await admin.takeValues("Connection details of gamma");
  await admin.seesRow("gamma", "/home/gamma", "supplier, 1 exception");
}

async function addDirectory(admin) {
  const { page, customer } = admin;
  const { urls, bindDn, bindPassword, baseDn } = JSON.parse(process.env.DIRECTORY);
  await admin.open("SSO and LDAP");
  await press(page, "New provider");
  await admin.fill({ Kind: "LDAP or Active Directory", Name: "Company", Servers: urls[0], "Its password": bindPassword });
  await admin.fill({ "Account that searches": bindDn, "Base of people and groups": baseDn, "Try it with a person": "dora" });
  await press(page, "Test");
  const group = `cn=staff,ou=groups,${baseDn}`;
  await admin.sees(group);
  await admin.check("test of a directory");
  await press(admin.dialog, "Done");
  await admin.fill({ Group: group, Role: "Colleague: works in a folder of their own" });
  await admin.check("form of a directory");
  await press(page, "Create");
  await admin.sees(`${group}: Colleague, /home/{name}`);
  await admin.submit("Test", { "Try it with a person": "dora" });
  await admin.sees("rule 1 admits the person, as the account dora");
  await press(admin.dialog, "Done");

  const person = await openWindow(page.context().browser());
  await person.goto(url);
  await logIn(person, `dora@${customer.key}`, process.env.PERSON_PASSWORD);
  await person.getByRole("button", { name: "Upload", exact: true }).waitFor();
  await openProfile(person);
  await person.getByText("You log in with the password of your organisation").waitFor();
  await person.getByRole("heading", { name: "Second factor" }).waitFor();
  await checkState(person, "profile of a person in a directory");
}

/** The API accepts more than the form shows. */
async function editRule(admin) {
  const token = await admin.customer.tokenWith(`ftpaccount.create ftpaccount.update ${FILE_SCOPES}`);
  const [{ id, rules }] = (await send("GET", `${url}/providers`, token)).items;
  const rule = { group: rules[0].group, role: "Auditor", scopes: "", chroot: "/reports" };
  await send("PATCH", `${url}/providers/${id}`, token, { rules: [rule] });
  await admin.open("SSO and LDAP");
  await entry(admin.page, "Company").click();
  await admin.sees("/reports");
  await admin.submit("Edit", { Folder: "/audit" });
  await admin.sees("Auditor, /audit");
  assert.equal((await send("GET", `${url}/providers/${id}`, token)).rules[0].scopes, "");
}

export async function manageRoles(admin) {
  await importPartners(admin);
  await editRole(admin);
  await addDirectory(admin);
  await editRule(admin);
}
