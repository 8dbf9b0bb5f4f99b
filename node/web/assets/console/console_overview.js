// View of the cluster at a glance: figures, what needs attention, nodes, and the latest failures.

import { call, readPages } from "/web/api.js";
import { failuresTable } from "./console_activity.js";
import { isMirrorInTrouble } from "./console_mirrors.js";
import { banners, code, consoleView, countedBytes, rememberNames, section, tiles, withNames } from "./console_parts.js";
import { isWebhookInTrouble } from "./console_webhooks.js";
import { element } from "/web/dom.js";
import { formatNumber, formatSize } from "/web/format.js";
import { Table, badge, timeOf, twoLines } from "/web/table.js";
import { t } from "/web/texts.js";

const HOUR_MS = 3_600_000;
const LATEST_COUNT = 5;
/** The figures count at most this many pages of each list, and end with "+" if there are more. */
const PAGES_MAX_COUNT = 10;
/** Part of a quota from which it needs attention. */
const NEARLY_FULL = 0.9;

const isNearlyFull = ({ usage, maxBytes, maxFiles }) =>
  usage &&
  (countedBytes(usage) >= NEARLY_FULL * (maxBytes ?? Infinity) || usage.files >= NEARLY_FULL * (maxFiles ?? Infinity));

function figuresOf({ associations, sessions, failures }) {
  const more = (page) => (page.cursor ? "+" : "");
  const sum = (valueOf) => associations.items.reduce((all, { usage }) => all + (usage ? valueOf(usage) : 0), 0);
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
      value: formatSize(sum(countedBytes)) + more(associations),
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

function warningsOf({ associations, sessions, webhooks, mirrors, lost }) {
  const warnings = [
    ["bad", "nodesSilent", sessions.unavailableNodes],
    ["bad", "entriesLost", lost.items],
    ["warn", "quotasNearlyFull", associations.items.filter(isNearlyFull), "#associations"],
    ["warn", "webhooksFail", webhooks.items.filter(isWebhookInTrouble), "#webhooks"],
    ["warn", "mirrorsFail", mirrors.items.filter(isMirrorInTrouble), "#mirrors"],
  ];
  const found = warnings.filter(([, , items]) => items.length > 0);
  return found.map(([tone, text, items, href]) => [tone, t(text, { count: items.length }), href]);
}

export function overviewView(opener) {
  const [figures, warnings] = [tiles(), banners()];
  const lists = {};
  const stateOf = ({ id, drained, isDown }) => {
    if (isDown || lists.sessions?.unavailableNodes.includes(id)) return badge("bad", t("noReply"));
    return drained ? badge("warn", t("drained")) : badge("good", t("inService"));
  };
  const drain = ({ id, drained }) => view.run(() => call("PATCH", `/admin/nodes/${id}`, { drained: !drained }));
  const nodes = new Table({
    label: t("nodes"),
    read: () => readPages("/admin/nodes"),
    emptyText: t("noNodes"),
    nameOf: ({ id }) => id,
    columns: [
      { label: t("node"), kind: "wide", show: ({ id, publicUrl, relay }) => twoLines(code(id), publicUrl || relay) },
      { label: t("state"), show: stateOf },
      { label: t("lastContact"), show: ({ lastContactAt }) => timeOf(lastContactAt) },
      { label: t("associations"), kind: "number", show: ({ associations }) => formatNumber(associations) },
    ],
    actions: (node) => [
      { icon: node.drained ? "resume" : "pause", label: t(node.drained ? "undrain" : "drain"), run: () => drain(node) },
    ],
  });
  const latest = failuresTable(() => withNames({ items: lists.failures?.items.slice(0, LATEST_COUNT) ?? [] }));
  const read = async (name) => (lists[name] = await readPages(`/admin/${name}`, PAGES_MAX_COUNT));
  const refresh = async () => {
    // Without a leader the cluster has no lists of nodes and lost entries, but the others are there.
    const lost = read("lost").catch(() => (lists.lost = { items: [] }));
    await Promise.all([lost, ...["associations", "sessions", "failures", "webhooks", "mirrors"].map(read)]);
    rememberNames(lists.associations.items);
    figures.show(figuresOf(lists));
    const found = warningsOf(lists);
    try {
      await Promise.all([latest.refresh(), nodes.refresh()]);
      if (found.length === 0) found.push(["good", t("allIsWell")]);
    } finally {
      warnings.show(found);
    }
  };
  const all = element("a", { class: "link", href: "#failures" }, t("showAll"));
  const parts = [
    { root: warnings.root, refresh },
    figures,
    section(t("nodes"), { root: nodes.root }),
    section(t("latestFailures"), { root: latest.root }, all),
  ];
  const view = consoleView({ opener, title: t("overview"), parts });
  return view;
}
