// Logs people in to the web client and the console through oidc-provider, in Chromium, and follows them until they
// leave the company.
//
// Arguments: URL of filegrid, token of an API user with all scopes, URL of the admin listener, token of an operator,
// empty directory for the files of the test. `external_url` is EXTERNAL_URL, and `provider_networks` allows loopback.

import assert from "node:assert";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { HOSTILE, PHONE, checkState, logIn, press, send, upload, withBrowser } from "./browser.mjs";
import { PROTOCOLS, createKey, protocolsFor, sftp, targetOf } from "./login_clients.mjs";
import { addAppPassword, addKey, confirm, logOut, openProfile, readDetails } from "./login_steps.mjs";
import { EXTERNAL_URL, PROVIDER_NAME, signOn, startProvider, startProxy } from "./sign_on_provider.mjs";

const [url, token, adminUrl, operatorToken, directory] = process.argv.slice(2);
const CONSOLE_URL = "http://localhost";
const DAY_MS = 86_400_000;
const RULES = [
  { group: "finance", accessRights: "RW", chroot: "/home/{name}" },
  { group: "audit", accessRights: "RO", chroot: "/reports" },
];
const people = new Map([
  ["1", { preferred_username: "anna@acme.example", groups: ["audit", "finance"] }],
  ["2", { preferred_username: "bob@acme.example", groups: ["audit"] }],
  ["3", { preferred_username: "carol@acme.example", groups: ["sales"] }],
  ["4", { preferred_username: "anna@other.example", groups: ["finance"] }],
  ["5", { preferred_username: HOSTILE, groups: ["audit", "storage"] }],
]);

const entry = (page, name) => page.getByRole("link", { name, exact: true });
const readMe = (page) => page.evaluate(async () => (await fetch("/me")).json());
const alert = (page, text) => page.getByRole("alert").filter({ hasText: text }).waitFor();

async function readAccounts() {
  const accounts = await send("GET", `${url}/ftpaccounts`, token);
  return accounts.map(({ username, accessRights, chroot }) => `${username} ${accessRights} ${chroot}`).sort();
}

/** Logs a person in anew, in a window that has forgotten filegrid and the provider. */
async function signOnAnew(page, id, address = EXTERNAL_URL) {
  await page.goto("about:blank");
  await page.context().clearCookies();
  await page.goto(address);
  await signOn(page, id);
}

async function checkFirstLogin(page) {
  await page.goto(`${EXTERNAL_URL}/#/Invoices`);
  await page.getByRole("link", { name: PROVIDER_NAME }).waitFor();
  await checkState(page, "login with a provider");
  await signOn(page, "1");
  await entry(page, "0412.pdf").waitFor();
  assert.equal(page.url(), `${EXTERNAL_URL}/#/Invoices`);
  assert.deepEqual(await readAccounts(), ["anna RW /home/anna"]);
}

/** Adds an app password and a key, and returns a function that lists where they are accepted. */
async function checkPrograms(page) {
  await openProfile(page);
  const details = await readDetails(page);
  assert.equal(details.WebDAV, `${EXTERNAL_URL}/dav/`);
  // Only the browser's proxy serves that address.
  const target = targetOf({ ...details, WebDAV: `${url}/dav/` }, directory);
  const [password, key] = [await addAppPassword(page, "FileZilla"), createKey(directory, "laptop")];
  // A login by an app password may add no key. The form survives the way to the provider, which asks her again.
  await logOut(page);
  await logIn(page, target.login, password);
  await openProfile(page);
  await addKey(page, key.publicKey);
  await page.getByText("a recent login at your organisation").waitFor();
  await checkState(page, "login again at the provider");
  await confirm(page, "Continue");
  await page.getByLabel("Person").fill("1");
  await press(page, "Sign in");
  await press(page, "Add");
  await page.getByText(key.fingerprint).waitFor();
  await page.getByText("app passwords work until").scrollIntoViewIfNeeded();
  await checkState(page, "profile of a provider");

  writeFileSync(join(directory, "order.csv"), "1;2");
  assert((await sftp(target, { password }, "put order.csv")).isSuccess);
  assert.match((await sftp(target, { key })).output, /Invoices\s+order\.csv/);
  return async () => {
    const protocols = await protocolsFor(target, password);
    return (await sftp(target, { key })).isAccepted ? [...protocols, "SSH key"] : protocols;
  };
}

async function checkOtherPeople(page) {
  await signOnAnew(page, "2");
  await entry(page, "audit.txt").waitFor();
  assert(!(await readMe(page)).scopes.includes("file.create"));
  await signOnAnew(page, "4");
  await page.locator(".account-name", { hasText: "anna@other.example" }).waitFor({ state: "attached" });
  await signOnAnew(page, "3");
  await alert(page, "of your groups");
  await checkState(page, "refused by the rules");
  const namesake = "anna@other.example RW /home/anna@other.example";
  assert.deepEqual(await readAccounts(), ["anna RW /home/anna", namesake, "bob RO /reports"]);

  await page.goto("about:blank");
  await page.goto(`${EXTERNAL_URL}/#sso-error=Call%20this%20number`);
  assert.equal(await page.getByRole("alert").first().innerText(), "Single sign-on has failed.");

  await signOnAnew(page, "5");
  await page.locator(".account-name", { hasText: HOSTILE }).waitFor({ state: "attached" });
  await checkState(page, "hostile name of a person");
}

async function checkLeaving(page, tryPrograms, provider) {
  const anna = people.get("1");
  const [{ name, value }] = await page.context().cookies(EXTERNAL_URL);
  const headers = { Cookie: `${name}=${value}` };
  assert.equal((await fetch(`${url}/me`, { headers })).status, 200);
  people.set("1", { ...anna, groups: [] });
  await signOnAnew(page, "1");
  await alert(page, "of your groups");
  assert.equal((await fetch(`${url}/me`, { headers })).status, 401);
  assert.deepEqual(await tryPrograms(), []);

  // The account follows `sub`, not the name.
  people.set("1", { ...anna, preferred_username: "anna.married" });
  await signOnAnew(page, "1");
  await entry(page, "order.csv").waitFor();
  const days = ((await readMe(page)).keysValidUntil - Date.now()) / DAY_MS;
  assert.equal(Math.round(days), provider.recheckDays);

  people.delete("1");
  await signOnAnew(page, "1");
  await alert(page, `${HOSTILE} has left`);
  await checkState(page, "refused by the provider");
  assert.equal((await readMe(page)).status, 401);
  // No provider reports that a person has left. The keys work until the period is over, which the test shortens.
  assert.deepEqual(await tryPrograms(), [...PROTOCOLS, "SSH key"]);
  await send("PATCH", `${url}/providers/${provider.id}`, token, { recheckDays: 0 });
  assert.deepEqual(await tryPrograms(), []);
}

async function checkConsole(page) {
  const create = page.getByRole("button", { name: "New association" });
  await signOnAnew(page, "5", `${CONSOLE_URL}/#associations`);
  await create.waitFor();
  await page.getByText(`sso:${HOSTILE}`).waitFor();
  await checkState(page, "console of an operator");
  await logOut(page);
  await signOnAnew(page, "3", CONSOLE_URL);
  await alert(page, "of your groups");
  await checkState(page, "refused by the console");
  const read = page.waitForRequest("**/admin/me");
  await signOnAnew(page, "2", `${CONSOLE_URL}/#associations`);
  const headers = { Authorization: (await read).headers().authorization, "Content-Type": "application/json" };
  await page.getByRole("heading", { name: "Associations" }).waitFor();
  await page.getByRole("row").nth(1).waitFor();
  assert.equal(page.url(), `${CONSOLE_URL}/#associations`);
  assert.equal(await create.count(), 0);
  await checkState(page, "console of a viewer");
  assert.equal((await (await fetch(`${adminUrl}/admin/me`, { headers })).json()).role, "viewer");
  for (const route of ["associations", "operators"]) {
    const response = await fetch(`${adminUrl}/admin/${route}`, { method: "POST", headers, body: '{"name":"new"}' });
    assert.equal(response.status, 403);
  }
}

await withBrowser(async (browser) => {
  const { issuer, register } = await startProvider(people);
  const upstreams = { [EXTERNAL_URL]: url, [CONSOLE_URL]: adminUrl, [issuer]: issuer };
  const open = await startProxy(browser, ({ origin }) => upstreams[origin]);
  const provider = await register(`${url}/providers`, token, { rules: RULES });
  const report = await send("POST", `${url}/providers/${provider.id}/test`, token, {});
  assert(report.ok, JSON.stringify(report));
  const rules = [
    { group: "storage", role: "operator" },
    { group: "audit", role: "viewer" },
  ];
  await register(`${adminUrl}/admin/providers`, operatorToken, { consoleUrl: CONSOLE_URL, rules });
  await upload(url, token, [
    { path: "/home/anna/Invoices", name: "0412.pdf" },
    { path: "/reports", name: "audit.txt" },
  ]);

  const page = await open({ permissions: ["clipboard-read", "clipboard-write"] });
  await checkFirstLogin(page);
  const tryPrograms = await checkPrograms(page);
  await checkOtherPeople(await open(PHONE));
  await checkLeaving(page, tryPrograms, provider);
  await checkConsole(page);
});
