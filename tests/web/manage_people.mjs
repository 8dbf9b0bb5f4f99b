// Tasks of an administrator that concern people and programs: accounts, API keys, history, brand and providers.

import assert from "node:assert";
import { readFileSync } from "node:fs";
import { HOSTILE, act, checkState, logIn, openWindow, press, send, tokenOf, upload } from "./browser.mjs";
import { entry, until, url } from "./files_customer.mjs";

/** Has the characters that are special in patterns. */
const ODD = "a[1]{x,y}*.txt";
export const FILES = { [`/acme/${HOSTILE}`]: 1500, [`/acme/${ODD}`]: 500, "/other/invoice-7.pdf": 10 };

const statusOfLogin = async (route, body) =>
  (await fetch(url + route, { method: "POST", body: new URLSearchParams(body) })).status;

async function browseAndFind(admin) {
  const { page } = admin;
  await admin.open("Files");
  await page.reload();
  await entry(page, "acme").waitFor();
  await admin.open("Search");
  await page.getByRole("searchbox").fill("invoice");
  await entry(page, "invoice-7.pdf").waitFor();
}

/** Returns the card of the new account. */
async function manageAccounts(admin) {
  const { page } = admin;
  await admin.open("Accounts");
  await admin.submit("New account", { Name: "anna" }, "form of an account");
  await admin.sees("Another account has this name.");
  await admin.fill({ Name: "acme", Folder: "/acme", Description: HOSTILE });
  await press(page, "Create");
  await press(page, "Copy all");
  await page.mouse.click(2, 2);
  const copied = await page.evaluate(() => navigator.clipboard.readText());
  const card = await admin.takeValues("Connection details of acme", "card of an account");
  assert.match(card["Host key (ssh-ed25519)"], /^SHA256:/);
  for (const name of ["Host", "SFTP port", "FTP port", "Login", "Password", "Host key (ssh-ed25519)"]) {
    assert(copied.includes(`${name}: ${card[name]}\n`), name);
  }
  const login = () => statusOfLogin("/apiaccess/login", { username: card.Login, password: card.Password });
  assert.equal(await login(), 200);
  await admin.seesRow("acme", HOSTILE, "/acme", "2 KB", "2 items");

  await entry(page, "acme").click();
  await admin.submit("Edit", { Limits: true, Space: "5", "Allowed networks": "nowhere" });
  await admin.sees("Enter up to 64 addresses or networks");
  await admin.fill({ "Allowed networks": "127.0.0.0/8" });
  const options = ["Create missing folders", "Convert line ends", "Accept SSH logins signed with SHA-1"];
  for (const label of ["Devices and old programs", ...options]) await admin.fill({ [label]: true });
  await press(page, "Save");
  await admin.sees("2 KB of 5 GB");
  for (const label of options) await admin.sees(label);
  await admin.submit("Edit", { "End date, protocols": true, "Never these file names": "in/*.exe" });
  await admin.sees("Enter up to 64 patterns");
  const restrictions = { "Valid until": "2090-01-31", "Browser and REST": true, "Never these file names": "*.exe" };
  await admin.fill(restrictions);
  await admin.check("restrictions of an account");
  await press(page, "Save");
  await page.getByRole("dialog").waitFor({ state: "hidden" });
  for (const text of ["2090", "Browser and REST", "*.exe"]) await admin.sees(text);
  await admin.check("details of an account");
  await admin.more("Disable");
  await admin.answer("Disable “acme”?", "Disable");
  await admin.sees("Disabled");
  assert.equal(await login(), 401);
  await admin.more("Enable");
  await admin.sees("Active");
  await admin.open("Accounts");
  await admin.seesRow("acme", "of 5 GB");
  await admin.check("accounts");
  return card;
}

/** Creates a partner by its role and an invitation, and uses it in a second window. */
async function invitePartner(admin) {
  const { page } = admin;
  await admin.open("Accounts");
  const role = "Partner: sends to “in”, fetches from “out”";
  await press(page, "New account");
  await admin.fill({ Role: role, Name: "beta", "Send an invitation instead": true, "Folders and custom rights": true });
  await press(page, "Add a folder");
  await admin.fill({ "Name for the account": "invoices", "Shared directory (optional)": "/other" });
  await admin.fill({ "Sharing and bin": true });
  await page.getByLabel("May not share files by link").uncheck();
  await admin.check("form of a partner");
  await press(page, "Create");
  const { Link: link } = await admin.takeValues("Link for a new password", "link of an invitation");
  const { Login: login } = await admin.takeValues("Connection details of beta");
  await admin.seesRow("beta", "Partner, 2 exceptions");

  const partner = await openWindow(page.context().browser());
  await partner.goto(url + new URL(link).hash);
  await partner.getByLabel("New password", { exact: true }).fill("chosen by beta");
  await checkState(partner, "page of an invitation");
  await press(partner, "Save the password");
  await partner.getByText("Your password is saved").waitFor();
  await logIn(partner, login, "chosen by beta");
  await entry(partner, "invoices").click();
  await entry(partner, "invoice-7.pdf").waitFor();
  assert.equal(await partner.getByRole("button", { name: "Upload", exact: true }).count(), 0);
  await partner.goBack();
  await entry(partner, "in").click();
  await partner.getByRole("button", { name: "Upload", exact: true }).waitFor();
  await checkState(partner, "folder that only takes uploads");
  await send("POST", `${url}/shares`, await tokenOf(url, login, "chosen by beta"), { paths: ["/invoices"] });

  await entry(page, "beta").click();
  await admin.sees("invoices → /other: List, Download");
  await admin.submit("Edit", { "SSH keys and second factor": true, "Must set a new password": true });
  await page.locator(".toast").getByText("Saved.", { exact: true }).waitFor();
  await admin.sees("Must set a new password");
  await admin.check("details of a partner");
  await partner.goto(url);
  await partner.getByLabel("Present password", { exact: true }).fill("chosen by beta");
  await partner.getByLabel("New password", { exact: true }).fill("chosen once more");
  await press(partner, "Save the password");
  await entry(partner, "out").waitFor();
  await partner.close();

  await admin.more("Delete");
  await admin.sees("Shared link");
  await admin.check("dependents of an account");
  await admin.answer("Delete “beta”?", "Delete");
  await page.getByRole("heading", { level: 1, name: "Accounts" }).waitFor();
}

async function readHistory(admin, card) {
  const { page, customer } = admin;
  const token = await tokenOf(url, card.Login, card.Password);
  await upload(url, token, [{ path: "/", name: "order.csv", bytes: 30 }]);
  const headers = { Authorization: `Bearer ${token}` };
  await (await fetch(`${url}/api/download/single?path=${encodeURIComponent(`/${HOSTILE}`)}`, { headers })).text();
  const rows = page.locator("tbody tr");
  await act(page, "acme", "History");
  await admin.seesRow("File arrived", "/acme/order.csv", "30 B", "127.0.0.1");
  await admin.soon(admin.seesRow("File downloaded", HOSTILE));
  assert.equal(await rows.filter({ hasText: "invoice" }).count(), 0);
  await admin.fill({ "Account or key": "" }, page);
  await admin.seesRow("Setting changed", "Account: acme");
  await admin.check("history");

  await admin.fill({ "File or folder": "voice-7", Events: "Uploads" }, page);
  await until(() => rows.count(), 1);
  // A refresh may show the result before the address has the filter.
  await page.waitForURL(/kind=/);
  await page.reload();
  await admin.seesRow("/other/invoice-7.pdf");
  const [download] = await Promise.all([page.waitForEvent("download"), press(page, "Export as CSV")]);
  assert.equal(readFileSync(await download.path(), "utf8").trim().split("\n").length, 2);
  await admin.fill({ To: "2020-01-01" }, page);
  await admin.sees("No event matches.");

  await page.goto(`${url}/#/acme`);
  await act(page, ODD, "History");
  await admin.seesRow("File arrived", ODD);
  assert.equal(await rows.count(), 1);

  const sharer = await customer.tokenWith("share.manage file.read file.list");
  const share = await customer.post("/shares", { paths: ["/other/invoice-7.pdf"] }, sharer);
  await (await fetch(share.url)).arrayBuffer();
  await page.goto(`${url}/#manage/history?share=${share.id}`);
  await admin.soon(admin.seesRow("File downloaded", "invoice-7.pdf", "Shared link"));
  assert.equal(await rows.count(), 1);
}

async function manageKeys(admin) {
  const { page } = admin;
  await admin.open("API keys");
  await admin.submit("New API key", { Description: HOSTILE, Folder: "/acme" }, "form of an API key");
  const first = await admin.takeValues("Keys for the program");
  const bodyOf = (keys) => Object.fromEntries(Object.entries(keys).map(([k, v]) => [k.replace(" k", "K"), v]));
  const { token } = await send("POST", `${url}/apiaccess/auth`, "", bodyOf(first));
  assert.equal((await send("POST", `${url}/api/list/entries`, token, {})).items.length, 3);
  await admin.check("API keys");
  await act(page, HOSTILE, "Replace the secret key");
  await admin.answer("Replace the secret key?", "Replace the secret key");
  const second = await admin.takeValues("Keys for the program");
  assert.equal(await statusOfLogin("/apiaccess/auth", bodyOf(second)), 200);
  assert.equal(await statusOfLogin("/apiaccess/auth", bodyOf(first)), 401);
  await act(page, HOSTILE, "Delete");
  await admin.answer(HOSTILE, "Delete");
  await entry(page, HOSTILE).waitFor({ state: "detached" });
}

/** Runs in the page. Noise cannot be compressed, so the page must scale it down. */
function drawLargeLogo() {
  const canvas = Object.assign(document.createElement("canvas"), { width: 400, height: 200 });
  const pixels = Uint8ClampedArray.from({ length: 400 * 200 * 4 }, () => Math.random() * 256);
  canvas.getContext("2d").putImageData(new ImageData(pixels, 400), 0, 0);
  return canvas.toDataURL().split(",")[1];
}

async function setBrand(admin) {
  const { page, dialog } = admin;
  await admin.open("Brand");
  await press(page, "Set name and logo");
  const input = dialog.locator("[type=file]");
  const pick = (buffer) => input.setInputFiles({ name: "a.png", mimeType: "image/png", buffer });
  await pick(Buffer.from("no picture"));
  await admin.sees("This file is not a picture");
  await pick(Buffer.from(await page.evaluate(drawLargeLogo), "base64"));
  await dialog.getByRole("img", { name: "Logo" }).waitFor();
  await admin.fill({ Name: HOSTILE });
  await admin.check("form of the brand");
  await press(page, "Create");
  await page.locator("nav .brand:has(img)", { hasText: HOSTILE }).waitFor({ state: "attached" });
  await admin.check("brand");
}

async function addProvider(admin) {
  const { page } = admin;
  await admin.open("SSO and LDAP");
  await press(page, "New provider");
  await admin.fill({ Name: HOSTILE, "Issuer URL": "nowhere", "Client ID": "files", Group: "*" });
  await press(page, "Add a rule");
  const values = { Group: "it", Folder: "/", Administration: true, "Read the history": true };
  await admin.fill(values, page.getByRole("group", { name: "Rule 2" }));
  await press(page, "Move Rule 2 up");
  await press(page, "Create");
  await admin.sees("Enter a URL that begins with https://");
  await admin.check("form of a provider");
  await admin.fill({ "Issuer URL": url });
  await press(page, "Create");
  await admin.sees("it: Read and write, /, administrator*: Read and write, /home/{name}");
  await admin.sees("The server first needs the setting external_url");
  await admin.check("details of a provider");
}

export async function managePeople(admin) {
  await browseAndFind(admin);
  await readHistory(admin, await manageAccounts(admin));
  await manageKeys(admin);
  await setBrand(admin);
  await addProvider(admin);
  await invitePartner(admin);
}
