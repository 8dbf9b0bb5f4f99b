// Checks the web client in the states that the usual way does not pass: slow, failing, with long names and many
// entries, on a phone, and in German. The guide shows one of its pictures.
//
// Arguments: URL of filegrid, name and password of an account that may change files and has none.

import assert from "node:assert";
import { PHONE, checkState, logIn, openWindow, press, tokenOf, upload, withBrowser } from "./browser.mjs";

const [url, user, password] = process.argv.slice(2);
const HOUR_MS = 3_600_000;
const MANY_COUNT = 3000;
const LONG_NAME = `Minutes of the meeting ${"about the meeting ".repeat(11)}(final, really).docx`;

async function createFiles() {
  const token = await tokenOf(url, user, password);
  const files = [
    ["/", "Delivery note 4711.pdf", 182_400, 1],
    ["/", "Price list 2027.xlsx", 96_300, 27],
    ["/", "Product video.mp4", 8_420_000, 50],
    ["/", "Read me.txt", 1200, 400],
    ["/", "Warehouse, east side.jpg", 2_730_000, 3],
    ["/", "orders.json", 48_100, 0.2],
    ["/Invoices", "2026-0412.pdf", 71_000, 5],
    [`/Projects/${LONG_NAME}`, LONG_NAME, 5000, 9],
    [`/Projects/${LONG_NAME}`, "photo\u202Egpj.exe", 10, 9],
  ];
  const now = Date.now();
  await upload(
    url,
    token,
    files.map(([path, name, bytes, hours]) => ({ path, name, bytes, modifiedAt: now - hours * HOUR_MS })),
  );
  const many = Array.from({ length: MANY_COUNT }, (_, index) => ({
    path: "/Camera",
    name: `frame ${10_000 + index}.jpg`,
  }));
  await upload(url, token, many);
}

const entry = (page, name) => page.getByRole("link", { name, exact: true });

/** Holds the requests for lists back, and then lets them fail. */
async function checkSlowAndFailingList(page) {
  const held = new Promise((resolve) => page.route("**/api/list/entries", resolve));
  await entry(page, "Invoices").click();
  await page.locator(".row.unread").first().waitFor();
  await checkState(page, "loading");
  await (await held).fulfill({ status: 500, json: { requestId: "71e1c3a1b2d4f005" } });
  await page.getByText("Cannot open this folder").waitFor();
  await checkState(page, "error");
  await page.unroute("**/api/list/entries");
  await press(page, "Try again");
  await entry(page, "2026-0412.pdf").waitFor();
}

async function checkManyEntries(page) {
  await page.goto(`${url}/#/Camera`);
  await entry(page, "frame 10000.jpg").waitFor();
  await page.locator(".rows").evaluate((rows) => (rows.scrollTop = rows.scrollHeight));
  await entry(page, `frame ${10_000 + MANY_COUNT - 1}.jpg`).waitFor();
  assert((await page.getByRole("row").count()) < 100, "rows outside of the window exist");
  await checkState(page, "many entries");
  await page.getByRole("searchbox").fill("FRAME 1234");
  await page.getByText("10 items", { exact: true }).waitFor();
}

async function checkLongNames(page, state) {
  await page.goto(`${url}/#/Projects/${encodeURIComponent(LONG_NAME)}`);
  await entry(page, "photo\ufffdgpj.exe").waitFor();
  await checkState(page, state);
}

await withBrowser(async (browser) => {
  await createFiles();
  const page = await openWindow(browser, { viewport: { width: 1100, height: 620 } });
  await page.goto(url);
  await logIn(page, user, password);
  await entry(page, "orders.json").waitFor();
  await checkState(page, "web client");
  await checkSlowAndFailingList(page);
  await checkManyEntries(page);
  await checkLongNames(page, "long names");

  const phone = await openWindow(browser, { ...PHONE, locale: "de-DE" });
  await phone.goto(url);
  await logIn(phone, user, password);
  await entry(phone, "orders.json").waitFor();
  await checkState(phone, "phone");
  await phone.getByRole("checkbox", { name: "Invoices auswählen" }).click({ force: true });
  await checkState(phone, "selection on a phone");
  await press(phone, "Teilen");
  await phone.getByLabel("Passwort").waitFor();
  await checkState(phone, "share dialog on a phone");
  await phone.keyboard.press("Escape");
  await checkLongNames(phone, "long names on a phone");
});
