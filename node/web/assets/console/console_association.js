// Contents of one association: its usage, accounts, API keys and bin.

import { binView } from "./console_bin.js";
import { associationLink, learnNames } from "./console_names.js";
import { countedBytes, siteAt, tiles } from "./console_parts.js";
import { ACCOUNTS } from "/web/accounts.js";
import { call } from "/web/api.js";
import { API_KEYS } from "/web/api_keys.js";
import { button, element, meter } from "/web/dom.js";
import { formatNumber, formatSize } from "/web/format.js";
import { detailView, listSection } from "/web/resource_views.js";
import { t } from "/web/texts.js";
import { trafficSection } from "/web/traffic_chart.js";
import { banners } from "/web/view_parts.js";

/** @typedef {import("/web/resource_types.js").Item} Item */
/** @typedef {import("/web/resource_types.js").Resource} Resource */

const LOGINS = [ACCOUNTS, API_KEYS];

const readClusterVersion = async () => (await call("GET", "/admin/cluster-version")).version;

/**
 * @param {string} key
 * @param {Resource} resource
 */
function siteIn(key, { name }) {
  return siteAt(`associations/${key}/${name}`, {
    backHref: `#associations/${key}`,
    complete: () => learnNames([{ associationKey: key }]),
    facts: () => [[t("association"), associationLink(key)]],
    connection: () => call("GET", `/admin/associations/${key}/connection`),
    clusterVersion: name === ACCOUNTS.name ? readClusterVersion : undefined,
    importRoute: `/admin/associations/${key}/accounts/import`,
    related: async (kind) => (await call("GET", `/admin/associations/${key}/${kind}`)).items,
    historyRoute: `/admin/history?association=${key}&`,
    historyHref: (filter) => `#history?${new URLSearchParams({ association: key, ...filter })}`,
  });
}

/** @param {Item} association */
function figuresOf({ id, usage, maxBytes, maxFiles, binDays }) {
  if (!usage) return [{ label: t("stored"), value: t("unknown"), note: t("homeNodeIsSilent") }];
  /** @type {(label: string, used: number, max: number | null, format: (value: number) => string) => object} */
  const figure = (label, used, max, format) => ({
    label,
    value: format(used),
    note: max ? [meter(used, max, label), t("ofWhole", { whole: format(max) })] : t("noLimit"),
  });
  const kept = binDays ? t("keptForDays", { count: binDays }) : t("binIsOff");
  return [
    figure(t("stored"), countedBytes(usage), maxBytes, formatSize),
    figure(t("entries"), usage.files, maxFiles, formatNumber),
    { label: t("inBin"), value: formatSize(usage.binBytes), note: kept, href: `#associations/${id}/bin` },
    { label: t("archived"), value: formatSize(usage.archivedBytes), note: t("archivedNote") },
  ];
}

/** @type {NonNullable<Resource["sections"]>} */
export function associationSections(key, at, current) {
  const [warnings, figures] = [banners(), tiles()];
  const refresh = () => {
    const association = current() ?? {};
    const text = t(association.isBeingDeleted ? "associationIsGoing" : "associationIsDisabled");
    warnings.show([!association.enabled && ["warn", text]]);
    figures.show(figuresOf(association));
  };
  const lists = LOGINS.map((resource) => listSection(resource, siteIn(key, resource), () => at.refresh()));
  const source = { route: "/admin/traffic", historyHref: "#history", association: key };
  const chart = trafficSection(t("traffic"), source, (action) => at.run(action));
  const titles = [...LOGINS.map(({ say }) => say("title")), t("traffic")];
  return [warnings, { root: figures.root, refresh }, tabsOf(titles, [...lists, chart], at)];
}

/**
 * Returns a part that shows one of several, which the user chooses by its title.
 * @param {string[]} titles
 * @param {import("/web/resource_types.js").Part[]} parts
 * @param {import("/web/resource_types.js").Collection} at
 */
function tabsOf(titles, parts, at) {
  let shown = 0;
  const show = (/** @type {number} */ wanted) => {
    shown = wanted;
    parts.forEach(({ root }, index) => (root.hidden = index !== shown));
    tabs.forEach((tab, index) => tab.setAttribute("aria-pressed", String(index === shown)));
  };
  const tabs = titles.map((title, index) => button(null, title, () => at.run(() => show(index))));
  show(0);
  const bar = element("div", { class: "tabs", role: "group", "aria-label": t("sectionsOf") }, tabs);
  return {
    root: element(
      "div",
      { class: "sections" },
      bar,
      parts.map(({ root }) => root),
    ),
    refresh: () => parts[shown].refresh?.(),
  };
}

/**
 * Returns the view of something in an association, or undefined if the rest of the address names nothing.
 * @param {HTMLElement} opener
 * @param {string} key
 * @param {string[]} below
 */
export function viewInAssociation(opener, key, [name, id]) {
  if (name === "bin") return binView(opener, key);
  const resource = LOGINS.find((one) => one.name === name);
  return resource && id ? detailView(opener, resource, siteIn(key, resource), id) : undefined;
}
