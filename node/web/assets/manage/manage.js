// Pages of an association's administrator in the web client. Each loads when it is opened.

import { call, can } from "/web/api.js";
import { element } from "/web/dom.js";
import { addTexts, t } from "/web/texts.js";
import { iconOf, titleOf } from "./resource_titles.js";

addTexts({
  automate: ["Automate", "Automatisieren"],
  faultCount: ["{count} problem|{count} problems", "{count} Problem|{count} Probleme"],
});

const COUNTS_REFRESH_MS = 20_000;

const canOneOf = (/** @type {string} */ scopes) => scopes.split("|").some(can);

/** Name of each page, the scopes that it needs, and the text above it in the navigation. */
const PAGES = [
  ["overview", "flow.manage|expectation.manage|webhook.manage|mirror.manage|history.read", "manage"],
  ["accounts", "ftpaccount.list", "manage"],
  ["roles", "ftpaccount.update", "manage"],
  ["history", "history.read", "manage"],
  ["users", "user.manage", "manage"],
  ["providers", "ftpaccount.create ftpaccount.update", "manage"],
  ["brands", "brand.manage", "manage"],
  ["flows", "flow.manage", "automate"],
  ["expectations", "expectation.manage", "automate"],
  ["webhooks", "webhook.manage", "automate"],
  ["mirrors", "mirror.manage", "automate"],
  ["retention", "retention.manage", "automate"],
  ["targets", "target.manage", "automate"],
  ["keys", "key.manage", "automate"],
].map(([name, scopes, group]) => ({ name, group, isAllowed: () => scopes.split(" ").every(canOneOf) }));

/** Returns the places of the navigation for which the user has the scopes. */
export function places() {
  return PAGES.filter(({ isAllowed }) => isAllowed()).map(({ name, group }) => ({
    view: `manage/${name}`,
    href: `#manage/${name}`,
    icon: iconOf(name),
    label: titleOf(name),
    group: t(group),
  }));
}

/**
 * Shows the number of the jobs with a fault beside their places, for as long as the navigation is in the page.
 * @param {{root: HTMLElement, links: HTMLElement[]}} navigation
 */
export function showFaultCounts({ root, links }) {
  if (!PAGES.some(({ group, isAllowed }) => group === "automate" && isAllowed())) return;
  const refresh = async () => {
    if (!root.isConnected) return;
    setTimeout(quietly, COUNTS_REFRESH_MS);
    if (document.hidden) return;
    const [{ items }, { hasFault, pageOf }] = await Promise.all([call("GET", "/jobs"), import("./job_health.js")]);
    const pages = items.filter((/** @type {any} */ job) => hasFault(job.health)).map(pageOf);
    for (const link of links) {
      const count = pages.filter((/** @type {string} */ page) => link.dataset.view === `manage/${page}`).length;
      for (const [name, value] of [["data-count", String(count)], ["aria-description", t("faultCount", { count })]]) {
        if (count > 0) link.setAttribute(name, value);
        else link.removeAttribute(name);
      }
    }
  };
  // The views report a server that does not reply.
  const quietly = () => refresh().catch(() => {});
  setTimeout(quietly);
}

/**
 * Returns the view that the address names: `#manage/NAME`, `#manage/NAME/ID` or `#manage/history?FILTER`.
 * @param {HTMLElement} opener
 */
export function manageView(opener) {
  const [, name, id, query = ""] = /^#manage\/(\w+)(?:\/([\w-]+))?(?:\?(.*))?$/.exec(location.hash) ?? [];
  const page = PAGES.find((one) => one.name === name);
  const title = page ? titleOf(name) : t("manage");
  const root = element("div", { class: "view" }, element("header", { class: "view-head" }, opener));
  /** @param {string} text */
  const refuse = (text) => {
    root.firstChild.append(element("h1", {}, title));
    root.append(element("div", { class: "message", role: "alert" }, element("p", {}, text)));
  };
  let isClosed = false;
  /** @type {{root: HTMLElement, open: () => unknown, close: () => void} | undefined} */
  let view;
  const open = async () => {
    if (!page) return location.replace(places()[0]?.href ?? "#/");
    // Without the scope, an account still has the history of its own links.
    if (!page.isAllowed() && name !== "history") return refuse(t("reasonRight"));
    const build = await import("./client_pages.js")
      .then(({ loadPage }) => loadPage(name))
      .catch((error) => console.warn("cannot load the view", error));
    if (isClosed) return undefined;
    if (!build) return refuse(t("pageIsIncomplete"));
    view = build(opener, id, new URLSearchParams(query));
    root.replaceWith(view.root);
    return view.open();
  };
  const close = () => {
    isClosed = true;
    view?.close();
  };
  return { root, title, place: `manage/${name}`, open, close };
}
