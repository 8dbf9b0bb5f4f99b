// Follows Anna from her invitation to her last day. After each step, exactly the right credentials and jobs work.
//
// Arguments: URLs of two nodes, token of an API user with all scopes, ports of FTP and SFTP at the second node.
// The administrator uses the first node, and Anna the second one.

import assert from "node:assert";
import { execFile } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { TIMEOUT_MS, logIn, press, send, upload, withBrowser } from "./browser.mjs";
import { createKey, sftp } from "./login_clients.mjs";
import { EXTERNAL_URL, signOn, startProvider, startProxy } from "./sign_on_provider.mjs";

const [home, other, token, ftpPort, sftpPort] = process.argv.slice(2);
const PASSWORD = "chosen by anna";
const directory = mkdtempSync(join(tmpdir(), "life-"));
const people = new Map([["7", { preferred_username: "anna@acme.example", groups: ["sales"] }]]);
const admin = (method, route, body) => send(method, home + route, token, body);
const team = (name) => ({ group: name, folders: [{ name, path: `/teams/${name}`, rights: ["list", "download"] }] });
const RULES = [
  { group: "it", accessRights: "RW", chroot: "/", scopes: "flow.manage ftpaccount.create ftpaccount.update" },
  { group: "sales", accessRights: "RW", chroot: "/home/{name}" },
  team("sales"),
];

/** Waits until a function returns a value. */
async function settles(read, expected) {
  const deadline = Date.now() + TIMEOUT_MS;
  while (!isDeepStrictEqual(await read(), expected) && Date.now() < deadline) await setTimeout(100);
  assert.deepEqual(await read(), expected);
}

/** Returns the names in the root that curl lists by FTP, or null if the login is refused. */
function listByFtp(login, password) {
  const parameters = [
    "-q",
    "-fsS",
    "--noproxy",
    "*",
    "-l",
    "-u",
    `${login}:${password}`,
    `ftp://127.0.0.1:${ftpPort}/`,
  ];
  return new Promise((resolve) => {
    execFile("curl", parameters, (error, stdout) => resolve(error ? null : stdout.split(/\s+/).filter(Boolean)));
  });
}

/** Sends a request with the cookie of a page, and returns its JSON, or its status after a failure. */
function inPage(page, method, route, body) {
  const ask = async ([route, options]) => {
    const response = await fetch(route, options);
    return response.ok ? response.json() : response.status;
  };
  const headers = { "Content-Type": "application/json" };
  return page.evaluate(ask, [route, { method, headers, body: JSON.stringify(body) }]);
}

await withBrowser(async (browser) => {
  const { issuer, register } = await startProvider(people);
  const provider = await register(`${home}/providers`, token, { rules: RULES });
  const open = await startProxy(browser, ({ origin }) =>
    origin === EXTERNAL_URL ? other : origin === issuer && issuer,
  );
  const signedOn = async (id) => {
    const page = await open();
    await page.goto(EXTERNAL_URL);
    await signOn(page, id);
    await page.locator(".view h1, .login-alert").waitFor();
    return page;
  };
  await upload(home, token, [{ path: "/teams/sales", name: "leads.csv" }, { path: "/home/anna", name: "notes.txt" }]);
  const key = createKey(directory, "desk");
  const secrets = { password: PASSWORD };
  let [login, hasKey, markCount] = ["anna", false, 0];
  /** Waits until the second node has all changes. Trying credentials until then would count as failed logins. */
  const synchronize = async () => {
    const Description = `mark ${(markCount += 1)}`;
    await admin("PATCH", "/ftpaccounts", { Id: id, Description });
    await settles(async () => (await send("GET", other + account, token)).description, Description);
  };
  /** Returns the names of the credentials that work. Each refused one counts as a failed login, so it is dropped. */
  const working = async () => {
    const found = [];
    for (const [name, secret] of Object.entries(secrets)) if (await listByFtp(login, secret)) found.push(name);
    if (hasKey && (await sftp({ directory, port: sftpPort, login }, { key })).isAccepted) found.push("key");
    return found;
  };
  const expectWorking = async (...names) => {
    await synchronize();
    assert.deepEqual(await working(), names);
    for (const name of Object.keys(secrets)) if (!names.includes(name)) delete secrets[name];
  };
  let orderCount = 0;
  const expectFlowToRun = async () => {
    const name = `order-${(orderCount += 1)}.csv`;
    await upload(home, token, [{ path: "/orders/in", name }]);
    const delivered = () => admin("POST", "/api/list/files", { Params: "/orders/out" }).catch(() => []);
    await settles(async () => (await delivered()).some((file) => file.name === name), true);
  };

  // She is invited before her company account exists.
  const fields = { Username: "anna", Email: "anna@acme.example", AccessRights: "RW", Chroot: "/home/anna" };
  const { id } = await admin("POST", "/ftpaccounts/create", fields);
  const account = `/ftpaccounts/id/${id}`;
  const { url } = await admin("POST", `${account}/invitation`, {});
  const check = () => send("POST", `${other}/apiaccess/password`, "", { token: url.split("=")[1] }).catch(() => null);
  await settles(async () => (await check())?.login, "anna");
  const first = await open();
  await first.goto(url);
  await first.getByLabel("New password", { exact: true }).fill(PASSWORD);
  await press(first, "Save the password");
  await first.getByText("Your password is saved").waitFor();
  await logIn(first, "anna", PASSWORD);
  await first.getByRole("link", { name: "notes.txt" }).waitFor();
  assert.equal(await check(), null);
  await expectWorking("password");

  // Her account is bound to the provider, which ends the password and gives her the folder of her team.
  await admin("PATCH", "/ftpaccounts", { Id: id, Provider: provider.id });
  await expectWorking();
  const inSales = await signedOn("7");
  for (const name of ["laptop", "phone"]) {
    secrets[name] = (await inPage(inSales, "POST", "/me/passwords", { name })).password;
  }
  await inPage(inSales, "PATCH", "/me", { rsaKey: key.publicKey });
  hasKey = true;
  await expectWorking("laptop", "phone", "key");
  assert.deepEqual(await listByFtp(login, secrets.phone), ["notes.txt", "sales"]);
  assert.equal(await inPage(first, "GET", "/me"), 401);

  // She changes to IT, where she sets up a flow and edits the provider.
  people.get("7").groups = ["it"];
  const inIt = await signedOn("7");
  assert.equal(await inPage(inSales, "GET", "/me"), 401);
  assert.deepEqual(await listByFtp(login, secrets.phone), ["home", "teams"]);
  const flow = { description: "Orders", from: { path: "/orders/in" }, to: { path: "/orders/out" }, settleSeconds: 0 };
  await inPage(inIt, "POST", "/flows", flow);
  assert.match((await inPage(inIt, "PATCH", `/providers/${provider.id}`, { recheckDays: 20 })).createdBy, /^anna#/);
  await expectWorking("laptop", "phone", "key");
  await expectFlowToRun();

  // She loses her laptop.
  const { items: passwords } = await admin("GET", `${account}/passwords`);
  await admin("DELETE", `${account}/passwords/${passwords.find(({ name }) => name === "laptop").id}`);
  await expectWorking("phone", "key");
  await expectFlowToRun();

  // She gets a new name, and later another Anna joins sales.
  people.get("7").preferred_username = "anna.berg@acme.example";
  await admin("PATCH", "/ftpaccounts", { Id: id, Username: "anna.berg" });
  login = "anna.berg";
  await expectWorking("phone", "key");
  assert.equal(await listByFtp("anna", secrets.phone), null);
  const married = await signedOn("7");
  await expectFlowToRun();
  people.set("8", { preferred_username: "anna@acme.example", groups: ["sales"] });
  const successor = await signedOn("8");
  const names = async (page) => (await inPage(page, "POST", "/api/list/entries", {})).items.map(({ name }) => name);
  assert.deepEqual(await names(successor), ["sales"]);

  // She leaves. Her flow stops, which is reported, until the association takes it over.
  const effects = ({ items }) => items.map(({ kind, effect }) => `${kind} ${effect}`);
  assert.deepEqual(effects(await admin("GET", `${account}/dependents`)), ["flow stops", "provider continues"]);
  await admin("PATCH", "/ftpaccounts", { Id: id, Enabled: false });
  await expectWorking();
  assert.equal(await inPage(married, "GET", "/me"), 401);
  await (await signedOn("7")).getByText("disabled").waitFor();
  const stopped = async () =>
    (await admin("GET", "/history?types=job.stopped")).items.map(({ data }) => data.description);
  await settles(stopped, ["Orders"]);
  await admin("POST", `${account}/dependents/take-over`, {});
  await admin("DELETE", account);
  await expectFlowToRun();

  // The provider has outlived its last editor, and its logout ends the session there.
  const next = await signedOn("8");
  assert.deepEqual(await names(next), ["sales"]);
  const { status, headers } = await fetch(`${other}/apiaccess/oidc/${provider.id}/logout`, { redirect: "manual" });
  assert(status === 303 && headers.get("location").startsWith(`${issuer}/session/end?client_id=`));
  // The browser has kept the ID token, which any node passes on and the provider accepts.
  const { name, value } = (await next.context().cookies()).find(({ path }) => path.endsWith("/logout"));
  const withCookie = { headers: { Cookie: `${name}=${value}` } };
  const logout = await fetch(`${other}/apiaccess/oidc/${provider.id}/logout`, withCookie);
  assert(logout.ok && logout.url.includes("&id_token_hint="), `${logout.status} ${logout.url}`);
}).finally(() => rmSync(directory, { recursive: true }));
