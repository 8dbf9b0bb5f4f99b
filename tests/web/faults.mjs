// Breaks and repairs one thing after the other, and reads the first pages meanwhile.

import { checkState, openWindow } from "./browser.mjs";

/** A deadline comes once a minute, and jobs wait before they try again. */
const timeout = 100_000;

/** Opens the overview of the console. */
export async function openOverview(browser, url, token, options) {
  const page = await openWindow(browser, options);
  await page.goto(url);
  await page.locator("#token").fill(token);
  await page.keyboard.press("Enter");
  await page.locator(".view h1").waitFor();
  return page;
}

/** Without a fault, a page says the first, or the console of an unprotected server the second. */
const CALM = /Nothing needs your attention\.|Everything runs, but no backup/;

/** Waits for something on a page, and does not wait for the page's next refresh. */
export async function soon(page, shown) {
  const wake = () => page.evaluate(() => document.dispatchEvent(new Event("visibilitychange"))).catch(() => {});
  const timer = setInterval(wake, 1000);
  await shown.first().waitFor({ timeout }).finally(() => clearInterval(timer));
}

/**
 * Checks faults, each `{name, cause, repair, texts, once}`. One entry of each page must have all the texts, and exactly
 * one must have `once`.
 */
export async function checkFaults(pages, faults) {
  const areGreen = async () => {
    for (const page of Object.values(pages)) await soon(page, page.getByText(CALM));
  };
  await areGreen();
  for (const { name, cause, repair, texts, once } of faults) {
    const broken = await cause();
    for (const [place, page] of Object.entries(pages)) {
      await soon(page, texts.reduce((rows, hasText) => rows.filter({ hasText }), page.locator(".troubles li")));
      await page.getByText(CALM).waitFor({ state: "detached" });
      if (once) {
        const entries = page.locator(".troubles li").filter({ hasText: once });
        await soon(page, entries);
        if ((await entries.count()) !== 1) throw new Error(`${place} repeats "${once}"`);
      }
      await checkState(page, `${place} with ${name}`);
    }
    await repair(broken);
    await areGreen();
    console.log(`repaired: ${name}`);
  }
}
