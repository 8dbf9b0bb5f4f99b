// View of the cluster at a glance: what needs attention, figures, nodes, traffic, and the latest failures.

import { failuresTable } from "./console_activity.js";
import { alarmsOf } from "./console_alarms.js";
import { AUTOMATION, countFailing } from "./console_automation.js";
import { rememberNames, withNames } from "./console_names.js";
import { catchUpsOf, nodesTable, withMembers } from "./console_nodes.js";
import { consoleView, countedBytes, explain, tiles } from "./console_parts.js";
import { nodeName, readStatus } from "./console_status.js";
import { trafficChart } from "./console_traffic.js";
import { readPages } from "/web/api.js";
import { element } from "/web/dom.js";
import { formatNumber, formatSize } from "/web/format.js";
import { t } from "/web/texts.js";
import { banners, section } from "/web/view_parts.js";

/**
 * @typedef {import("./console_alarms.js").Warning} Warning
 * @typedef {import("./console_nodes.js").ClusterNode} ClusterNode
 * @typedef {{items: any[], cursor?: string | null}} Page
 */

const HOUR_MS = 3_600_000;
const LATEST_COUNT = 5;
/** The figures count at most this many pages of each list, and end with "+" if there are more. */
const PAGES_MAX_COUNT = 10;
/** Part of a quota from which it needs attention. */
const NEARLY_FULL = 0.9;
const LISTS = ["associations", "sessions", "failures", "lost", ...AUTOMATION.map(({ name }) => name)];

/** @param {{usage: any, maxBytes: number | null, maxFiles: number | null}} association */
function isNearlyFull({ usage, maxBytes, maxFiles }) {
  if (!usage) return false;
  const isFull = countedBytes(usage) >= NEARLY_FULL * (maxBytes ?? Infinity);
  return isFull || usage.files >= NEARLY_FULL * (maxFiles ?? Infinity);
}

/** @param {Record<string, Page>} lists */
function figuresOf({ associations, sessions, failures }) {
  if (!associations || !sessions || !failures) return [];
  const more = (/** @type {Page} */ page) => (page.cursor ? "+" : "");
  const sum = (/** @type {(usage: any) => number} */ valueOf) =>
    associations.items.reduce((all, { usage }) => all + (usage ? valueOf(usage) : 0), 0);
  const isPartial = associations.cursor || associations.items.some(({ usage }) => !usage);
  const transfers = sessions.items.filter((session) => session.operation).length;
  const recent = failures.items.filter(({ failedAt }) => failedAt > Date.now() - HOUR_MS).length;
  return [
    {
      label: t("associations"),
      value: formatNumber(associations.items.length) + more(associations),
      note: t("accountCount", { count: associations.items.reduce((all, one) => all + one.ftpAccounts, 0) }),
      href: "#associations",
    },
    {
      label: t("stored"),
      value: formatSize(sum(countedBytes)) + (isPartial ? "+" : ""),
      note: t("entryCount", { count: sum(({ files }) => files) }),
      href: "#associations",
    },
    {
      label: t("sessions"),
      value: formatNumber(sessions.items.length) + more(sessions),
      note: t("transferCount", { count: transfers }),
      href: "#sessions",
    },
    { label: t("failures"), value: formatNumber(recent), note: t("inLastHour"), href: "#failures" },
  ];
}

/**
 * Returns what the lists show to be wrong, which the alarms report later or never.
 * @param {Record<string, Page>} lists
 * @returns {Warning[]}
 */
function troublesOf(lists) {
  const itemsOf = (/** @type {string} */ name) => lists[name]?.items ?? [];
  /** @type {(count: number, tone: string, text: string, href?: string) => Warning[]} */
  const warn = (count, tone, text, href) => (count > 0 ? [[tone, t(text, { count }), href]] : []);
  return [
    ...warn(itemsOf("lost").length, "bad", "entriesLost"),
    ...warn(itemsOf("associations").filter(isNearlyFull).length, "warn", "quotasNearlyFull", "#associations"),
    ...AUTOMATION.flatMap((resource) => {
      const { name } = resource;
      return warn(countFailing(resource, itemsOf(name)), "warn", `${name}Fail`, `#${name}`);
    }),
  ];
}

/**
 * @param {ClusterNode} node
 * @returns {Warning[]}
 */
function namedAlarmsOf(node) {
  return alarmsOf(node, nodeName(node.node)).map(([tone, text]) => [tone, text, `#nodes/${node.node}`]);
}

/** @param {HTMLElement} opener */
export function overviewView(opener) {
  const [figures, warnings, traffic] = [tiles(), banners(), trafficChart()];
  /** @type {ClusterNode[]} */
  let nodes = [];
  /** @type {Record<string, Page>} */
  let lists = {};
  const table = nodesTable(
    () => nodes,
    (action) => view.run(action),
  );
  const latest = failuresTable(() => withNames({ items: lists.failures?.items.slice(0, LATEST_COUNT) ?? [] }));
  /** Each check is null until its first result, so that "all is well" needs the results of both. */
  const found = /** @type {Record<"nodes" | "lists", Warning[] | null>} */ ({ nodes: null, lists: null });
  const showWarnings = () => {
    const all = [...(found.nodes ?? []), ...(found.lists ?? [])];
    all.sort(([one], [other]) => Number(other === "bad") - Number(one === "bad"));
    warnings.show(all.length === 0 && found.nodes && found.lists ? [["good", t("allIsWell")]] : all);
  };
  const checkNodes = async () => {
    try {
      nodes = await withMembers(await readStatus());
      const troubles = [...nodes.flatMap(namedAlarmsOf), ...nodes.flatMap(catchUpsOf)];
      found.nodes = nodes.length > 0 ? troubles : [["warn", t("noNodes")]];
    } catch (error) {
      nodes = [];
      found.nodes = [["bad", t("stateIsUnknown", { reason: explain(error) })]];
    }
    showWarnings();
    for (const part of nodeSections) part.root.hidden = nodes.length === 0;
    traffic.show(nodes);
    await table.refresh();
  };
  const checkLists = async () => {
    /** @type {Record<string, Page>} */
    const pages = {};
    const read = async (/** @type {string} */ name) => {
      pages[name] = await readPages(`/admin/${name}`, PAGES_MAX_COUNT);
    };
    const failure = (await Promise.allSettled(LISTS.map(read))).find((result) => result.status === "rejected");
    lists = pages;
    found.lists = troublesOf(lists);
    if (failure) found.lists.push(["warn", t("listsAreMissing", { reason: explain(failure.reason) })]);
    showWarnings();
    rememberNames(lists.associations?.items ?? []);
    figures.show(figuresOf(lists));
    if (lists.failures) await latest.refresh();
  };
  const nodeSections = [section(t("nodes"), { root: table.root }), section(t("traffic"), traffic)];
  const all = element("a", { class: "link", href: "#failures" }, t("showAll"));
  const parts = [
    { root: warnings.root, refresh: checkNodes },
    { root: figures.root, refresh: checkLists },
    ...nodeSections,
    section(t("latestFailures"), { root: latest.root }, all),
  ];
  /** @type {ReturnType<typeof consoleView>} */
  const view = consoleView({ opener, title: t("overview"), parts });
  return view;
}
