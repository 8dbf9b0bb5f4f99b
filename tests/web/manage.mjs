// The pages of an association's administrator, in Chromium.
//
//     node manage.mjs URL ADMIN_URL OPERATOR_TOKEN GROUP
//
// The settings `webhook_networks` and `target_networks` of the server allow loopback. See browser.mjs for the rest.

import assert from "node:assert";
import { PHONE, checkState, press, withBrowser } from "./browser.mjs";
import { Customer, PASSWORD, entry, goTo, until, url } from "./files_customer.mjs";
import { FILES as AUTOMATED_FILES, automate } from "./manage_automation.mjs";
import { storeInBucket } from "./manage_bucket.mjs";
import { decideFailedJobs, decideUncertainJob, setUpExchange } from "./manage_exchange.mjs";
import { FILES, managePeople } from "./manage_people.mjs";
import { FILES as PARTNER_FILES, changeRights } from "./manage_rights.mjs";
import { manageRoles } from "./manage_roles.mjs";
import { Administrator } from "./manage_steps.mjs";

/** The API user has a phone in dark mode, so that each page is also checked that way. */
const API_USER = { hasKeys: true, ...PHONE };
const PUBLIC_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIM0zpcMnQ1Ivz1GrPi/9maO3nrECdzyOQeyxZ5xl1A6R";

async function pagesFollowScopes(browser) {
  const customer = await Customer.create(browser, {}, { scopes: "ftpaccount.list" });
  const page = await customer.open();
  assert.deepEqual(await page.locator("nav a[href^='#manage']").allTextContents(), ["Accounts"]);
  await page.goto(`${url}/#manage/accounts/${customer.account.id}`);
  await page.getByRole("button", { name: "Connection details" }).waitFor();
  assert.equal(await page.locator(".tools button").count(), 1);
  await page.goto(`${url}/#manage/flows`);
  await page.getByText("Your account does not have this right.").waitFor();
  assert.deepEqual(page.refused, []);
}

async function accountsComeInPages(browser) {
  const customer = await Customer.create(browser, {}, { scopes: "ftpaccount.list ftpaccount.get ftpaccount.update" });
  // Passwords would take long to hash.
  const keyOnly = { password: undefined, rsaKey: PUBLIC_KEY };
  for (let at = 0; at < 100; at += 1) await customer.addAccount(`device ${at}`, keyOnly);
  const page = await customer.open();
  const cursors = [];
  page.on("request", (request) => /search.*cursor=/.test(request.url()) && cursors.push(request.url()));
  await goTo(page, "Accounts");
  await page.locator("tbody tr").nth(99).waitFor();
  assert.deepEqual(cursors, []);
  await press(page, "Show more");
  await page.locator("tbody tr").nth(100).getByText("0 B").waitFor();

  await page.getByRole("searchbox").fill("DEVICE 9");
  await page.getByText("11 of 11 shown").waitFor();
  await press(page, "Name");
  await press(page, "Name");
  await page.locator("tbody tr").first().getByText("device 99").waitFor();
  await entry(page, "device 99").click();
  await page.getByRole("heading", { name: "device 99" }).waitFor();
  await page.goBack();
  await page.getByText("11 of 11 shown").waitFor();
  for (const name of ["device 98", "device 99"]) await page.getByLabel(`Select ${name}`).check();
  await checkState(page, "selected accounts");
  await press(page, "Disable");
  await press(page.getByRole("dialog", { name: "Disable 2 accounts?" }), "Disable");
  await until(() => page.locator("tbody tr", { hasText: "Disabled" }).count(), 2);
}

async function aFormOutlastsANewLogin(browser) {
  const customer = await Customer.create(browser, {}, { scopes: "expectation.manage history.read" });
  const page = await customer.open();
  await goTo(page, "Expectations");
  await press(page, "New expectation");
  await page.getByLabel("Description").fill("Prices");
  // If the login ended before the click, a refresh of the list could notice that first and cover the button.
  let hasEnded = false;
  await page.route("**/expectations", async (route) => {
    if (hasEnded || route.request().method() !== "POST") return route.continue();
    hasEnded = true;
    await page.context().clearCookies();
    return route.fulfill({ response: await route.fetch({ headers: { ...route.request().headers(), cookie: "" } }) });
  });
  await press(page, "Create");
  await page.locator("#password").fill(PASSWORD);
  await checkState(page, "login above a form");
  await page.keyboard.press("Enter");
  await page.locator("#password").waitFor({ state: "detached" });
  await press(page, "Create");
  await page.getByText("Prices").and(page.locator("main *")).first().waitFor();
}

/** Files at the beginning, kind of login, and checks. */
const GROUPS = {
  people: [FILES, {}, managePeople, (_, browser) => accountsComeInPages(browser)],
  "people-by-keys": [FILES, API_USER, managePeople],
  automation: [AUTOMATED_FILES, {}, automate, (_, browser) => aFormOutlastsANewLogin(browser)],
  "automation-by-keys": [AUTOMATED_FILES, API_USER, automate],
  bucket: [{ "/orders/a.csv": 20 }, {}, storeInBucket],
  rights: [PARTNER_FILES, {}, changeRights],
  roles: [{}, {}, manageRoles],
  exchange: [{}, {}, setUpExchange, decideFailedJobs, decideUncertainJob, (_, browser) => pagesFollowScopes(browser)],
};

await withBrowser(async (browser) => {
  const [files, options, ...checks] = GROUPS[process.argv[5]];
  const admin = await Administrator.create(browser, files, options);
  for (const check of checks) await check(admin, browser);
  admin.assertNoRefusal();
});
