// Lets a month of transfers pass, and reads its charts. README shows two of the pictures.
//
// Arguments: URLs of the REST API and the console, the operator's token, and the file that sets the node's clock.

import assert from "node:assert";
import { renameSync, writeFileSync } from "node:fs";
import { HOSTILE, PHONE, checkState, press, send, tokenOf, upload, withBrowser } from "./browser.mjs";
import { openOverview, soon } from "./faults.mjs";
import { Customer, FILE_SCOPES, PASSWORD, adminUrl, downloadBy, goTo, heading } from "./files_customer.mjs";
import { operatorToken, until, url } from "./files_customer.mjs";

const DAY_MS = 86_400_000;
const PARTNERS = ["globex", "initech", "northwind"];
const MANAGED = ["flow", "target", "expectation", "webhook", "mirror", "retention", "key", "user"];
const SCOPES = `history.read ftpaccount.list ftpaccount.get ${MANAGED.map((kind) => `${kind}.manage`).join(" ")}`;
const DESKTOP = { viewport: { width: 1280, height: 860 } };

async function setClock(days) {
  writeFileSync(`${process.argv[5]}.new`, `${days < 0 ? "" : "+"}${days}d\n`);
  renameSync(`${process.argv[5]}.new`, process.argv[5]);
  const offset = async () => Date.parse((await fetch(url)).headers.get("date")) - Date.now();
  await until(async () => Math.abs((await offset()) - days * DAY_MS) < DAY_MS / 2, true);
}

/** Lets each partner send its orders of a day, and fetch some. Returns the number of the uploads. */
async function exchange(customer, day) {
  const date = new Date(Date.now() + day * DAY_MS);
  let total = 0;
  for (const [index, name] of PARTNERS.entries()) {
    const token = await tokenOf(url, `${name}@${customer.key}`, PASSWORD);
    const count = date.getUTCDay() % 6 === 0 ? 1 + index : 7 + ((day * day + 5 * index) % 9) + 2 * index;
    const nameOf = (number) => `order-${date.toISOString().slice(0, 10)}-${number + 1}.xml`;
    const files = Array.from({ length: count }, (_, number) => ({ path: "/in", name: nameOf(number), bytes: 41_000 }));
    await upload(url, token, files);
    const fetched = files.slice(count / 2).map((file) => `/in/${file.name}`);
    for (const path of day % 4 === index - 3 ? [...fetched, "/in/missing.xml"] : fetched) {
      const response = await fetch(`${url}/api/download/single?path=${path}`, {
        headers: { Authorization: `Bearer ${token}` },
      });
      await response.arrayBuffer();
    }
    total += count;
  }
  return total;
}

async function addJobs(customer) {
  const token = await customer.tokenWith(`${FILE_SCOPES} ${SCOPES}`);
  const flow = {
    description: "Orders of Globex",
    from: { path: "/globex/in" },
    to: { path: "/erp" },
    settleSeconds: 0,
  };
  await customer.post("/flows", flow, token);
  const expectation = { description: "Prices of Initech", paths: ["/initech/in/**"], schedule: "0 6 * * MON-FRI" };
  return () =>
    customer.tokenWith(`${FILE_SCOPES} ${SCOPES}`).then((own) => customer.post("/expectations", expectation, own));
}

await withBrowser(async (browser) => {
  const customer = await Customer.create(browser, {}, { scopes: SCOPES });
  for (const name of PARTNERS) await customer.addAccount(name, { chroot: `/${name}` });
  const expect = await addJobs(customer);
  const counts = [];
  for (let day = -29; day <= 0; day += 1) {
    await setClock(day);
    // The first day may leave the chart at midnight.
    if (day > -28) counts.push(await exchange(customer, day));
  }
  await send("POST", `${adminUrl}/admin/clock/confirm`, operatorToken);
  await expect();
  const total = counts.reduce((sum, count) => sum + count);

  const page = await customer.open({ ...DESKTOP, timezoneId: "UTC" });
  await soon(page, page.locator(".legend").getByText(`Received ${total}`));
  await checkState(page, "overview of a month");
  const rows = (await downloadBy(page, () => press(page, "CSV"))).trim().split("\r\n").slice(1);
  assert.equal(rows.reduce((sum, row) => sum + Number(row.split(",")[3]), 0), total);
  await page.locator(".bars a").nth(20).hover();
  await checkState(page, "values of a day");
  const day = new Date(Number(/period=(\d+)/.exec(await page.locator(".bars a").nth(20).getAttribute("href"))[1]));
  await page.locator(".bars a").nth(20).click();
  await page.getByRole("link", { name: `/globex/in/order-${day.toISOString().slice(0, 10)}-1.xml` }).first().click();
  // The events of the day have finished jobs too, so such a row does not show that the timeline has replaced them.
  await page.getByText("This is the timeline of").waitFor();
  await page.getByRole("row").filter({ hasText: "Job done" }).waitFor();
  await checkState(page, "timeline of a file");
  await goTo(page, "Flows");
  // The timeline has links to the flow too, and stays until the next page is loaded.
  await heading(page, "Flows");
  await page.getByRole("link", { name: "Orders of Globex" }).click();
  await page.locator(".legend").waitFor();
  await checkState(page, "flow of a month");
  await goTo(page, "Accounts");
  await page.getByRole("link", { name: "initech", exact: true }).click();
  await heading(page, "Recent files");
  await checkState(page, "page of a partner");

  const views = {
    "overview of a month on a phone": await customer.open(PHONE),
    "console of a month": await openOverview(browser, adminUrl, operatorToken, DESKTOP),
    "console of a month on a phone": await openOverview(browser, adminUrl, operatorToken, PHONE),
  };
  for (const [state, view] of Object.entries(views)) {
    await soon(view, view.locator(".legend").getByText(`Received ${total}`));
    await checkState(view, state);
  }
  await customer.admin("PATCH", "", { name: HOSTILE });
  const { "console of a month": overview } = views;
  await overview.reload();
  await soon(overview, overview.getByRole("row").filter({ hasText: HOSTILE }));
  await checkState(overview, "console with a hostile name");
});
