// View of the cluster at a glance: its verdict, what needs attention, today's load, machines, and the latest failures.

import { failuresTable } from "./console_activity.js";
import { troublesOf, withGroupAlarmsOnce } from "./console_alarms.js";
import { backupsSection } from "./console_backups.js";
import { associationLink, associationName, learnNames, rememberNames, withNames } from "./console_names.js";
import { catchUpsOf, machineCards, withMembers } from "./console_nodes.js";
import { consoleView, countedBytes, explain, tiles } from "./console_parts.js";
import { nodeName, readCluster } from "./console_status.js";
import { call, readPages } from "/web/api.js";
import { element } from "/web/dom.js";
import { formatNumber, formatSize } from "/web/format.js";
import { jobLink, jobTroubles, troubleList } from "/web/job_health.js";
import { Table } from "/web/table.js";
import { t } from "/web/texts.js";
import { dayStart, todayTiles, trafficSection } from "/web/traffic_chart.js";
import { banners, section } from "/web/view_parts.js";

/**
 * @typedef {import("./console_alarms.js").Warning} Warning
 * @typedef {import("/web/job_health.js").Trouble} Trouble
 * @typedef {{items: any[], cursor?: string | null, unavailableNodes?: string[]}} Page
 */

const LATEST_COUNT = 5;
/** The figures count at most this many pages of each list, and end with "+" if there are more. */
const PAGES_MAX_COUNT = 10;
/** Part of a quota from which it needs attention. */
const NEARLY_FULL = 0.9;
const LISTS = ["associations", "sessions", "failures", "lost", "jobs"];

/** @param {{usage: any, maxBytes: number | null, maxFiles: number | null}} association */
function isNearlyFull({ usage, maxBytes, maxFiles }) {
  if (!usage) return false;
  const isFull = countedBytes(usage) >= NEARLY_FULL * (maxBytes ?? Infinity);
  return isFull || usage.files >= NEARLY_FULL * (maxFiles ?? Infinity);
}

/** @param {Record<string, Page>} lists */
function figuresOf({ associations, sessions }) {
  if (!associations || !sessions) return [];
  const more = (/** @type {Page} */ page) => (page.cursor ? "+" : "");
  const sum = (/** @type {(usage: any) => number} */ valueOf) =>
    associations.items.reduce((all, { usage }) => all + (usage ? valueOf(usage) : 0), 0);
  const isPartial = associations.cursor || associations.items.some(({ usage }) => !usage);
  const transfers = sessions.items.filter((session) => session.operation).length;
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
  ];
}

/**
 * Returns what the lists show to be wrong, which the alarms report later or never.
 * @param {Record<string, Page>} lists
 * @returns {Warning[]}
 */
function warningsOf(lists) {
  const itemsOf = (/** @type {string} */ name) => lists[name]?.items ?? [];
  /** @type {(count: number, tone: string, text: string, href?: string) => Warning[]} */
  const warn = (count, tone, text, href) => (count > 0 ? [[tone, t(text, { count }), href]] : []);
  return [
    ...warn(itemsOf("lost").length, "bad", "entriesLost"),
    ...warn(itemsOf("associations").filter(isNearlyFull).length, "warn", "quotasNearlyFull", "#associations"),
  ];
}

/**
 * Returns the sentence about the safety of the files.
 * @param {import("./console_status.js").Cluster} cluster
 * @returns {Warning}
 */
function verdictOf({ verdict: { copies, spareMachines }, items }) {
  if (copies === 0) return ["bad", t("verdictLost")];
  const spare = spareMachines > 0 ? t("verdictSpare", { count: spareMachines }) : t("verdictNoSpare");
  const wanted = Math.max(1, ...items.map((node) => node.copies?.wanted ?? 1));
  const tone = spareMachines > 0 ? "good" : "idle";
  return [copies < wanted ? "warn" : tone, `${t("verdictCopies", { count: copies })}; ${spare}`];
}

/**
 * Returns the link to a job, under the name of its customer. The console has no pages for their targets and keys.
 * @param {Record<string, any>} job
 */
function customerJobLink(job) {
  const { name, href } = jobLink(job, "#");
  if (job.kind === "backup") return { name, href };
  return {
    name: `${associationName(job.associationKey)}: ${name}`,
    href: ["target", "key", "provider"].includes(job.kind) ? `#associations/${job.associationKey}` : href,
  };
}

/** Returns the table of the customers with the most files today, and the function that gives it their sums. */
function busiestTable() {
  /** @type {Record<string, any>[]} */
  let items = [];
  const filesOf = (/** @type {Record<string, number>} */ row) => row.uploads + row.downloads + row.jobs;
  /** @type {import("/web/resource_types.js").Column[]} */
  const columns = [
    { label: t("association"), kind: "wide", show: ({ associationKey }) => associationLink(associationKey) },
    { label: t("filesMoved"), kind: "number", show: (row) => formatNumber(filesOf(row)) },
    { label: t("bytesMoved"), kind: "number", show: (row) => formatSize(row.uploadedBytes + row.downloadedBytes) },
  ];
  const read = () => withNames({ items });
  const keyOf = (/** @type {any} */ row) => row.associationKey;
  const table = new Table({ label: t("busiest"), columns, read, emptyText: t("noneBusy"), keyOf });
  const show = (/** @type {typeof items} */ rows) => {
    items = [...rows].sort((one, other) => filesOf(other) - filesOf(one)).slice(0, LATEST_COUNT);
    return table.refresh();
  };
  return { root: table.root, show };
}

/** @param {HTMLElement} opener */
export function overviewView(opener) {
  const [figures, today, warnings, troubles] = [tiles(), tiles(), banners(), troubleList()];
  const [machines, busiest] = [machineCards(), busiestTable()];
  /** @type {Record<string, Page>} */
  let lists = {};
  const latest = failuresTable(() => withNames({ items: lists.failures?.items.slice(0, LATEST_COUNT) ?? [] }));
  const [needs, machinesSection] = [section(t("needsYou"), troubles), section(t("machines"), machines)];
  needs.root.hidden = machinesSection.root.hidden = true;
  /** @type {Warning | undefined} */
  let verdict;
  /** @type {boolean | undefined} Nothing is green above a backup that would not work. */
  let isProtected;
  /**
   * Each check is missing until its first result, so that "all is well" needs the results of both.
   * @type {Record<string, {warnings: Warning[], troubles: Trouble[]}>}
   */
  const found = {};
  const showWarnings = () => {
    const checks = Object.values(found);
    const [all, faults] = [checks.flatMap((check) => check.warnings), checks.flatMap((check) => check.troubles)];
    const isWell = checks.length === 2 && all.length + faults.length === 0;
    /** @type {Warning} */
    const calm = isProtected ? ["good", t("allIsWell")] : ["warn", t("runsUnprotected")];
    /** @type {Warning | undefined} */
    const copies = verdict?.[0] === "good" && !isProtected ? ["idle", verdict[1]] : verdict;
    warnings.show([copies, isWell && isProtected !== undefined && calm, ...all]);
    troubles.show(faults.sort((one, other) => Number(other.tone === "bad") - Number(one.tone === "bad")));
    needs.root.hidden = faults.length === 0;
  };

  const noteProtected = (/** @type {boolean} */ found) => {
    isProtected = found;
    showWarnings();
  };

  const checkNodes = async () => {
    try {
      const cluster = await readCluster();
      const nodes = await withMembers(cluster.items);
      const alarmsOf = (/** @type {(typeof nodes)[number]} */ node) =>
        troublesOf({ ...node, alarms: node.alarms.filter(({ countsJobs }) => !countsJobs) }, nodeName(node.node));
      verdict = verdictOf(cluster);
      const warned = nodes.length > 0 ? nodes.flatMap(catchUpsOf) : [/** @type {Warning} */ (["warn", t("noNodes")])];
      found.nodes = { warnings: warned, troubles: withGroupAlarmsOnce(nodes).flatMap(alarmsOf) };
      machines.show(nodes, cluster.members);
    } catch (error) {
      verdict = undefined;
      found.nodes = { warnings: [["bad", t("stateIsUnknown", { reason: explain(error) })]], troubles: [] };
      machines.show([], []);
    }
    machinesSection.root.hidden = machines.root.hidden;
    showWarnings();
  };

  const checkLists = async () => {
    /** @type {Record<string, Page>} */
    const pages = {};
    const read = async (/** @type {string} */ name) => {
      pages[name] = await readPages(`/admin/${name}`, PAGES_MAX_COUNT);
    };
    const failure = (await Promise.allSettled(LISTS.map(read))).find((result) => result.status === "rejected");
    lists = pages;
    rememberNames(lists.associations?.items ?? []);
    const jobs = lists.jobs?.items ?? [];
    await learnNames(jobs);
    found.lists = { warnings: warningsOf(lists), troubles: jobTroubles(jobs, customerJobLink) };
    if (failure) found.lists.warnings.push(["warn", t("listsAreMissing", { reason: explain(failure.reason) })]);
    showWarnings();
    figures.show(figuresOf(lists));
    if (lists.failures) await latest.refresh();
  };

  const readToday = async () => {
    const { items } = await call("GET", `/admin/traffic?by=association&since=${dayStart()}`);
    today.show(todayTiles(items, "#history"));
    await busiest.show(items);
  };

  const all = element("a", { class: "link", href: "#failures" }, t("showAll"));
  const parts = [
    { root: warnings.root, refresh: checkNodes },
    { root: needs.root },
    { root: today.root, refresh: readToday },
    backupsSection((action) => view.run(action), noteProtected),
    { root: machinesSection.root },
    trafficSection(t("traffic"), { route: "/admin/traffic", historyHref: "#history" }, (action) => view.run(action)),
    { root: figures.root, refresh: checkLists },
    section(t("busiest"), { root: busiest.root }),
    section(t("latestFailures"), { root: latest.root }, all),
  ];
  /** @type {ReturnType<typeof consoleView>} */
  const view = consoleView({ opener, title: t("overview"), parts });
  return view;
}
