// Uses share links as their creators and their visitors do, and views files.
//
// Arguments: URLs of filegrid and of its console, the operator's token, and a group of checks or the name of one.

import assert from "node:assert";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { HOSTILE, PHONE, act, checkState, openWindow, press, tokenOf } from "./browser.mjs";
import {
  Customer,
  PASSWORD,
  downloadBy,
  dropBrokenLink,
  entry,
  goTo,
  heading,
  numbered,
  runChecks,
  select,
  until,
  url as serverUrl,
} from "./files_customer.mjs";

const LARGE_BYTES = 9_000_000;
const GONE = "This link does not work any more";
const PICTURE = `<svg xmlns="http://www.w3.org/2000/svg" width="400" height="300">
  <circle cx="200" cy="150" r="99" fill="teal"/><script>top.hacked=1</script></svg>`;

const text = (page, words) => page.locator("body > :not(#live)").getByText(words).waitFor();
const names = (page, count) => async () => (await page.locator("td.name").allTextContents()).slice(0, count);
const open = (page, name) => page.locator("td.name").getByText(name, { exact: true }).click();

/** Creates a link in the name of an account, and returns it as the API does. */
async function share(customer, paths, settings = {}, name = "anna") {
  const token = await tokenOf(serverUrl, `${name}@${customer.key}`, PASSWORD);
  return customer.post("/shares", { paths, ...settings }, token);
}

async function visit(browser, { url }, options) {
  const page = await openWindow(browser, options);
  await page.goto(url);
  await page.locator("h1").waitFor();
  return page;
}

async function unlock(page, password) {
  await page.getByLabel("Password").fill(password);
  await press(page, "Open");
}

async function linksCanBeChanged(browser) {
  const customer = await Customer.create(browser, { "/Offer.txt": "Our offer" });
  await customer.setBrand("Acme Logistics");
  const page = await customer.open();
  const message = page.getByRole("textbox", { name: "Message" });
  await act(page, "Offer.txt", "Share");
  await message.fill("x".repeat(1001));
  await press(page, "Create link");
  await text(page, "Use at most 1,000 characters.");
  await message.fill("Dear Ms Müller,\nhere is the offer that you have asked for.");
  await page.getByRole("dialog").getByText("Limits").click();
  await page.getByLabel("Downloads at most").fill("5");
  await checkState(page, "link with limits");
  await press(page, "Create link");
  const url = await page.getByLabel("Link", { exact: true }).inputValue();
  // A click beside the dialog would lose what it shows only once.
  await page.mouse.click(5, 5);
  await press(page, "Done");

  const visitor = await visit(browser, { url });
  assert.equal(await visitor.title(), "Offer.txt – Acme Logistics");
  assert(await visitor.locator(".sender img").evaluate((logo) => logo.decode().then(() => true)));
  const card = await visitor.locator(".card").innerText();
  assert.match(card, /9 B\s+Available until .*\s+5 downloads left.*Müller,\nhere/s);
  await checkState(visitor, "shared file");
  assert.equal(await downloadBy(visitor, () => entry(visitor, "Download").click()), "Our offer");
  await text(visitor, "4 downloads left");

  await goTo(page, "Shared links");
  await text(page, "1 of 5 downloads");
  await act(page, "Offer.txt", "Edit");
  await page.getByLabel("Last day").fill("2020-01-01");
  await press(page, "Save");
  await text(page, "Choose today or a later day.");
  await page.getByLabel("Last day").fill("2099-03-04");
  await message.fill(HOSTILE);
  await page.getByLabel("Password", { exact: true }).fill("open sesame");
  await page.getByLabel("Downloads at most").fill("");
  await checkState(page, "change of a link");
  await press(page, "Save");
  await text(page, "with a password");
  await visitor.reload();
  await heading(visitor, "This link has a password");
  await text(visitor, "Acme Logistics");
  assert.doesNotMatch(await visitor.locator("body").innerText(), /Offer|onerror/);
  await unlock(visitor, "open sesame");
  await text(visitor, HOSTILE);
  await text(visitor, /^Available until .*2099/);
  await entry(visitor, "View").click();
  await text(visitor, "Our offer");
  await visitor.keyboard.press("Escape");
  await checkState(visitor, "shared file with a hostile message");

  await act(page, "Offer.txt", "Turn off");
  await text(page, "It was turned off.");
  await visitor.goto(url);
  await text(visitor, "It was turned off.");
  await act(page, "Offer.txt", "Turn on");
  await text(page, "Works");
  await act(page, "Offer.txt", "Edit");
  await page.getByLabel("Remove the password").check();
  await press(page, "Save");
  await page.getByText("with a password").waitFor({ state: "detached" });
  await heading(await visit(browser, { url }), "Offer.txt");
  await act(page, "Offer.txt", "History");
  await page.waitForURL(/#manage\/history\?share=/);
  await page.getByRole("main").getByRole("row").filter({ hasText: "Offer.txt" }).first().waitFor();
}

async function linksFollowTheirEntries(browser) {
  const customer = await Customer.create(browser, { "/offer.txt": "first" });
  const visitor = await visit(browser, await share(customer, ["/offer.txt"]));
  await customer.post("/api/move", { Movelist: [{ from: "/offer.txt", to: "/sent.txt" }] });
  await customer.store({ "/offer.txt": "for somebody else" });
  await visitor.reload();
  await heading(visitor, "sent.txt");
  assert.equal(await downloadBy(visitor, () => entry(visitor, "Download").click()), "first");
  const page = await customer.open();
  await goTo(page, "Shared links");
  await page.getByRole("row", { name: /sent\.txt.*Works/ }).waitFor();

  await customer.remove("/sent.txt");
  await customer.store({ "/sent.txt": "for somebody else" });
  await entry(visitor, "Download").click();
  await text(visitor, `${GONE}. What it shared was deleted.`);
  await visitor.reload();
  await heading(visitor, GONE);
  await text(visitor, "What it shared was deleted.");
  await page.getByRole("row", { name: /Has ended.*What it shared was deleted/ }).waitFor();
}

async function accountsSeeOnlyTheirLinks(browser) {
  const customer = await Customer.create(browser, { "/Brochure.pdf": 1, [`/${HOSTILE}`]: 1, "/Inbox/a": 1 });
  await customer.addAccount("bob", { accessRights: "RO" });
  await share(customer, ["/Brochure.pdf"], { maxDownloads: 3, password: "open sesame" });
  await share(customer, ["/Inbox"], { access: "upload" });
  await share(customer, [`/${HOSTILE}`], { enabled: false }, "bob");
  const creators = async (options) => {
    const page = await customer.open(options);
    await goTo(page, "Shared links");
    await page.locator("tbody tr").first().waitFor();
    await checkState(page, `links of ${options.name ?? "all accounts"}`);
    return (await page.locator("tbody").innerText()).match(/anna|bob/g).sort();
  };
  assert.deepEqual(await creators({ name: "bob" }), ["bob"]);
  const keys = await customer.addUser("share.manage file.list file.read");
  assert.deepEqual(await creators({ keys }), ["anna", "anna", "bob"]);
}

async function visitorsSortAndSelect(browser) {
  const sizes = { "Scan 10": 30, "Scan 2": 4000, "Scan 1": 200, agenda: 1, Übersicht: 2, "Zeta/a": 1, "beta/b": 1 };
  const files = Object.fromEntries(Object.entries(sizes).map(([name, size]) => [`/Project/${name}`, size]));
  const customer = await Customer.create(browser, { ...files, ...numbered(1200, (number) => `/Many/Scan ${number}`) });
  await customer.setBrand("Acme Logistics");
  const page = await visit(browser, await share(customer, ["/Project"], { message: "The papers for Monday." }));
  await until(names(page), ["beta", "Zeta", "agenda", "Scan 1", "Scan 2", "Scan 10", "Übersicht"]);
  await press(page, "Size");
  await until(names(page, 5), ["Zeta", "beta", "Scan 2", "Scan 1", "Scan 10"]);
  await page.getByLabel("Select Zeta").check();
  await page.getByLabel("Select agenda").check();
  await checkState(page, "selection of a visitor");
  const archive = await downloadBy(page, () => entry(page, "Download 2 items").click());
  assert.deepEqual([/Zeta\/a/, /agenda/, /Scan|beta/].map((name) => name.test(archive)), [true, true, false]);
  assert.equal((await downloadBy(page, () => press(page, "Download Scan 10"))).length, 30);

  // The server sorts what has several pages.
  await page.goto((await share(customer, ["/Many"])).url);
  await until(names(page, 3), ["Scan 1", "Scan 2", "Scan 3"]);
  await page.locator(".list-note button").click();
  await page.locator("td.name").nth(1199).waitFor();
  await page.locator("th.name button").click();
  await until(names(page, 2), ["Scan 1200", "Scan 1199"]);
}

async function previewsReadAnyText(browser) {
  const log = Array.from({ length: 30_000 }, (_, at) => `2026-03-01 12:00:00 line ${at + 1}`).join("\n");
  const texts = {
    "windows.csv": Buffer.from("Name;Sum\r\nMüller;12,50\r\n<b>Weiß</b>;7\r\n", "latin1"),
    "unicode.txt": Buffer.from("\ufeffMüller", "utf16le"),
    "latin.xml": Buffer.from('<?xml version="1.0" encoding="ISO-8859-1"?><a>Müller</a>', "latin1"),
    "order.edi": "UNB+UNOC:3+Müller'",
    README: "Müller",
    "mail.eml": "From: Müller",
    [HOSTILE]: "<script>window.hacked=1</script> Müller",
  };
  const others = { "app.log.1": log, "data.bin": Buffer.alloc(99), "x.svg": PICTURE };
  const files = Object.entries({ ...texts, ...others }).map(([name, content]) => [`/in/${name}`, content]);
  const customer = await Customer.create(browser, Object.fromEntries(files));
  const link = await share(customer, ["/in"]);
  const page = await visit(browser, link);
  const dialog = page.getByRole("dialog");
  const view = async (name, check) => {
    await open(page, name);
    await check();
    await page.keyboard.press("Escape");
    await page.waitForURL(link.url);
  };
  for (const name of Object.keys(texts)) await view(name, () => dialog.getByText("Müller").waitFor());
  await view("app.log.1", async () => {
    await dialog.getByText(/line 30000$/).waitFor();
    await press(dialog, "Start");
    await dialog.getByText(/^\S+ \S+ line 1\s/).waitFor();
    await press(dialog, "Next file");
    await dialog.getByText("There is no preview for this kind of file.").waitFor();
  });
  await view("x.svg", () => dialog.getByRole("img", { name: "x.svg" }).waitFor());
  await open(page, "windows.csv");
  await dialog.getByRole("cell", { name: "<b>Weiß</b>" }).waitFor();
  await checkState(page, "table of a visitor");

  const owner = await customer.open();
  await entry(owner, "in").click();
  await entry(owner, "windows.csv").click();
  await owner.getByRole("cell", { name: "Müller" }).waitFor();
  await owner.keyboard.press("ArrowRight");
  await owner.getByRole("dialog").getByRole("img", { name: "x.svg" }).waitFor();
  await checkState(owner, "picture");
}

async function visitorsMeetNoDeadEnds(browser) {
  const customer = await Customer.create(browser, { "/top/old/a.txt": 1, "/top/100%/b.txt": 2, "/top/c.txt": 3 });
  const link = await share(customer, ["/top"], { maxDownloads: 1 });
  const page = await visit(browser, link);
  await customer.remove("/top/old");
  await open(page, "old");
  await text(page, "This folder does not exist any more.");
  await checkState(page, "folder that is gone");
  await entry(page, "Show all shared files").click();
  await until(names(page), ["100%", "c.txt"]);
  await page.goto(`${link.url}#/100%`);
  await until(names(page), ["b.txt"]);
  await customer.remove("/top/100%/b.txt");
  await open(page, "b.txt");
  await text(page, "This is no longer here.");

  await entry(page, "top").click();
  assert.equal(await downloadBy(page, () => open(page, "c.txt")), "xxx");
  await open(page, "c.txt");
  await text(page, /It has reached its limit|allows no further download/);
  await checkState(page, "download beyond the limit");

  const { url } = await share(customer, ["/top"]);
  await page.route("**/info", (route) => route.fulfill({ status: 503 }), { times: 1 });
  await page.goto(`${url}#/?view=gone.txt`);
  await heading(page, "This page cannot be loaded");
  await press(page, "Try again");
  await text(page, "gone.txt: This is no longer here.");
}

/** Drops a folder of this machine on the page. `fill` creates its content. */
async function dropFolder(page, name, fill, dropped) {
  const parent = mkdtempSync(join(tmpdir(), "dropped"));
  try {
    fill(join(parent, name));
    const session = await page.context().newCDPSession(page);
    const data = { items: [], files: [join(parent, name)], dragOperationsMask: 1 };
    for (const type of ["dragEnter", "dragOver", "drop"]) {
      await session.send("Input.dispatchDragEvent", { type, x: 200, y: 200, data });
    }
    await dropped();
  } finally {
    rmSync(parent, { recursive: true });
  }
}

async function uploadsGoToTheOpenFolder(browser) {
  const files = { "/team/März #1/plan.txt": 1 };
  const customer = await Customer.create(browser, files);
  const page = await visit(browser, await share(customer, ["/team"], { access: "both", password: "open sesame" }));
  await unlock(page, "open sesame");
  await open(page, "März #1");
  await until(names(page), ["plan.txt"]);
  await select(page, ["small.txt", 5], ["large.bin", LARGE_BYTES]);
  await until(names(page), ["large.bin", "plan.txt", "small.txt"]);
  Object.assign(files, { "/team/März #1/small.txt": 5, "/team/März #1/large.bin": LARGE_BYTES });
  await customer.has(files);
  await checkState(page, "link for both directions");

  // The cookie of the password lasts only for a day.
  await page.context().clearCookies();
  const fill = (folder) => {
    mkdirSync(join(folder, "empty"), { recursive: true });
    writeFileSync(join(folder, "note.txt"), "abc");
  };
  await dropFolder(page, "box", fill, async () => {
    await text(page, "Enter it again to continue.");
    await unlock(page, "open sesame");
    await text(page, "3 files have arrived. 1 empty folder has arrived.");
  });
  await open(page, "box");
  await until(names(page), ["empty", "note.txt"]);
}

async function sendersHaveAFolderAndAReceipt(browser) {
  const customer = await Customer.create(browser, { "/photos/old.jpg": 1 });
  const page = await visit(browser, await share(customer, ["/photos"], { access: "upload" }), PHONE);
  await page.getByLabel("Your name").fill("Kim/..");
  const [first, second] = [1, 2].map((part) => `Photos of the damage to the delivery of Tuesday, part${part}.pdf`);
  await select(page, [first, 5]);
  await text(page, "1 file has arrived.");
  await select(page, [second, 6]);
  await text(page, "2 files have arrived.");
  await checkState(page, "receipt of a sender");
  await customer.has({ "/photos/old.jpg": 1, [`/photos/Kim/${first}`]: 5, [`/photos/Kim/${second}`]: 6 });
}

async function unreadableFilesBlockNoOthers(browser) {
  const customer = await Customer.create(browser, { "/in/old.txt": 1 });
  const link = await share(customer, ["/in"], { access: "upload", expiresAt: Date.now() + 86_400_000 });
  const page = await visit(browser, link);
  await page.locator(".upload").waitFor();
  await dropBrokenLink(page, () => text(page, "1 file has arrived."));
  await text(page, "The file has changed or was removed.");
}

async function linksTakeWhatFits(browser) {
  const customer = await Customer.create(browser, { "/Inbox/secret.txt": 1 });
  await customer.setBrand("Acme Logistics");
  const message = "Please send us the signed contract and a copy of your ID.";
  const link = await share(customer, ["/Inbox"], { access: "upload", maxBytes: 10_000, maxUploads: 3, message });
  const page = await visit(browser, link);
  assert.match(await page.locator("main").innerText(), /Acme.*until.*Up to 3 files\s+Up to 10 KB in all.*contract/s);
  await checkState(page, "request for files");
  await select(page, ["a", 100], [HOSTILE, 50_000], ["b", 100]);
  await text(page, "It has 50 KB, and the link takes only 9.9 KB more.");
  await heading(page, "1 file was not sent");
  await page.getByRole("button", { name: "Choose files" }).waitFor();
  await checkState(page, "file above the limit of a link");
  await dropFolder(page, "empty", mkdirSync, () => text(page, "1 empty folder has arrived."));
  await select(page, ["c", 1]);
  await text(page, "3 files have arrived. 1 empty folder has arrived. The link takes no more files.");
  const files = { "/Inbox/secret.txt": 1, "/Inbox/a": 100, "/Inbox/b": 100, "/Inbox/c": 1 };
  await customer.has(files);

  // Only the server knows the quota of the link's creator.
  await customer.admin("PATCH", `/accounts/${customer.account.id}`, { maxBytes: 10_000 });
  await page.goto((await share(customer, ["/Inbox"], { access: "upload" })).url);
  await heading(page, "Drop files or folders here");
  await select(page, ["d", 100], ["huge", 50_000], ["e", 100]);
  await text(page, "The recipient has no space for 50 KB.");
  await customer.has({ ...files, "/Inbox/d": 100, "/Inbox/e": 100 });
}

async function sharePagesFitOnAPhone(browser) {
  const folder = `Unterlagen ${"für die Besprechung ".repeat(6)}`.trim();
  const files = { [`/${folder}/${"Lang".repeat(40)}.pdf`]: 48_000, [`/${folder}/Fotos/a.jpg`]: 1 };
  const customer = await Customer.create(browser, { ...files, [`/${folder}/${HOSTILE}`]: "Grüße" });
  await customer.setBrand(HOSTILE);
  const settings = { access: "both", maxUploads: 20, message: `Siehe https://example.com/${"x".repeat(80)}` };
  const phone = { ...PHONE, locale: "de-DE" };
  const page = await visit(browser, await share(customer, [`/${folder}`], settings), phone);
  await text(page, "Bis zu 20 Dateien");
  await checkState(page, "share page on a phone");
  await open(page, HOSTILE);
  await text(page, "Grüße");
  await checkState(page, "preview on a phone");

  const owner = await customer.open(phone);
  await owner.evaluate(() => (location.hash = "#shares"));
  await text(owner, "Funktioniert");
  await checkState(owner, "shared links on a phone");
}

await runChecks({
  links: [linksCanBeChanged, linksFollowTheirEntries, accountsSeeOnlyTheirLinks],
  downloads: [visitorsSortAndSelect, previewsReadAnyText, visitorsMeetNoDeadEnds],
  uploads: [
    uploadsGoToTheOpenFolder,
    sendersHaveAFolderAndAReceipt,
    unreadableFilesBlockNoOthers,
    linksTakeWhatFits,
    sharePagesFitOnAPhone,
  ],
});
