// Table of the nodes, and view of one.

import { alarmsOf } from "./console_alarms.js";
import { backLink, consoleForm, consoleView, ifOperator, tiles } from "./console_parts.js";
import { nodeLink, nodeName, readStatus } from "./console_status.js";
import { trafficChart } from "./console_traffic.js";
import { call, readPages } from "/web/api.js";
import { button, element, meter } from "/web/dom.js";
import { formatFullTime, formatNumber, formatSize } from "/web/format.js";
import { Table, badge, timeOf, twoLines } from "/web/table.js";
import { t } from "/web/texts.js";
import { banners, box, code, confirm, facts, section } from "/web/view_parts.js";

/**
 * @typedef {import("./console_status.js").Status} Status
 * @typedef {import("./console_status.js").Replica} Replica
 * @typedef {{id: string, drained: boolean, publicUrl: string, relay: string, associations: number,
 *   lastContactAt: number | null}} Member Node as the metadata cluster knows it.
 * @typedef {Status & Partial<Member>} ClusterNode
 */

/** A forecast beyond this says nothing. */
const FORECAST_MAX_DAYS = 365;
const DAY_MS = 86_400_000;
/** Beyond this, a year says more than a number of days. */
const COUNTED_DAYS_MAX_COUNT = 730;

/**
 * Adds what the metadata cluster knows about the nodes. A member without a status counts as one that does not reply.
 * @param {Status[]} statuses
 * @returns {Promise<ClusterNode[]>}
 */
export async function withMembers(statuses) {
  // Without a leader the cluster has no such list. The alarms say so.
  /** @type {{items: Member[]}} */
  const { items } = await readPages("/admin/nodes").catch(() => ({ items: [] }));
  const ids = new Set([...statuses.map(({ node }) => node), ...items.map(({ id }) => id)]);
  return [...ids].map((node) => ({
    ...items.find(({ id }) => id === node),
    ...(statuses.find((status) => status.node === node) ?? { node, name: "", isReachable: false, alarms: [] }),
  }));
}

/** @param {ClusterNode} node */
function stateOf({ isReachable, isLeaving, drained, alarms, replicas = [] }) {
  if (isLeaving) return replicas.length > 0 ? badge("warn", t("isLeaving")) : badge("idle", t("isRemoved"));
  if (!isReachable) return badge("bad", t("noReply"));
  if (drained) return badge("warn", t("drained"));
  if (replicas.some(({ role }) => role === "learner")) return badge("warn", t("role_learner"));
  if (alarms.length === 0) return badge("good", t("inService"));
  const isCritical = alarms.some(({ severity }) => severity !== "warning");
  return badge(isCritical ? "bad" : "warn", t("alarmCount", { count: alarms.length }));
}

/** @param {ClusterNode} node */
function diskMeter({ freeBytes = 0, totalBytes = 0, lowWaterBytes = 0 }) {
  const bar = meter(totalBytes - freeBytes, totalBytes, t("usedSpace"));
  if (freeBytes < lowWaterBytes) bar.classList.add("full");
  return bar;
}

/** @param {ClusterNode} node */
function freeSpaceOf(node) {
  return node.freeBytes === undefined ? "–" : [t("sizeFree", { size: formatSize(node.freeBytes) }), diskMeter(node)];
}

/** @param {number} expiresAt */
function validityOf(expiresAt) {
  const days = Math.floor((expiresAt - Date.now()) / DAY_MS);
  // Only the certificate that a node generates for itself lasts for a thousand years.
  if (days > 365_000) return t("selfSigned");
  if (days > COUNTED_DAYS_MAX_COUNT) return t("untilYear", { year: String(new Date(expiresAt).getFullYear()) });
  return days < 0 ? badge("bad", t("expired")) : t("daysLeft", { count: days });
}

/** @param {ClusterNode} node */
function copiesOf({ isReachable, copies }) {
  if (!isReachable) return "–";
  return copies ? t("copiesOfWanted", { copies: copies.inSync, wantedCopies: copies.wanted }) : formatNumber(1);
}

/** @param {ClusterNode} node */
function rename({ node, name }) {
  return consoleForm(t("renameNode"), {
    fields: [{ name: "name", label: t("name"), value: name, hint: t("nodeNameHint") }],
    action: t("save"),
    save: (/** @type {object} */ values) => call("PATCH", `/admin/nodes/${node}`, values),
  });
}

/**
 * Returns the question before a node is taken out of service, with the reasons against a stop of its machine.
 * @param {string} node
 */
async function drainText(node) {
  /** @type {{reasons: {text: string}[]}} */
  const { reasons } = await call("GET", `/admin/nodes/${node}/may-stop`).catch(() => ({ reasons: [] }));
  if (reasons.length === 0) return t("drainText");
  return `${t("drainText")} ${t("stopCosts", { reasons: reasons.map(({ text }) => text).join("; ") })}`;
}

/** @param {ClusterNode} node */
async function toggleService({ node, drained }) {
  if (drained || (await confirm(t("drainTitle", { name: nodeName(node) }), await drainText(node), t("drain")))) {
    await call("PATCH", `/admin/nodes/${node}`, { drained: !drained });
  }
}

/** @param {ClusterNode} node */
function placeOf({ publicUrl, relay, zone }) {
  return [publicUrl || relay, zone && t("inZone", { zone })].filter(Boolean).join(" · ");
}

/**
 * Returns the progress or the obstacle of each learner of a node.
 * @param {ClusterNode} node
 * @returns {import("./console_alarms.js").Warning[]}
 */
export function catchUpsOf({ node, isReachable, replicas = [] }) {
  // A node that is down has its alarm.
  const learners = replicas.filter(({ progress }) => progress && isReachable);
  return learners.map(({ group, progress }) => [
    "warn",
    t("isCatchingUp", { name: nodeName(node), group: nodeName(group), progress }),
    `#nodes/${node}`,
  ]);
}

/** @param {() => Replica[]} replicasOf */
function replicasTable(replicasOf) {
  /** @type {{label: string, kind?: string, show: (replica: Replica) => any}[]} */
  const columns = [
    { label: t("groupOfNode"), kind: "wide", show: ({ group }) => twoLines(nodeLink(group), group) },
    { label: t("replicaRole"), show: ({ role }) => badge(role === "learner" ? "warn" : "idle", t(`role_${role}`)) },
    {
      label: t("state"),
      kind: "wide",
      show: ({ progress, remarks = [] }) => [progress, ...remarks].filter(Boolean).join("; ") || "–",
    },
  ];
  return new Table({
    label: t("replicasOfNode"),
    read: async () => ({ items: replicasOf() }),
    emptyText: t("hasNoReplicas"),
    keyOf: (/** @type {Replica} */ { group }) => group,
    columns,
  });
}

/** @param {ClusterNode} node */
function figuresOf(node) {
  const { freeBytes, totalBytes = 0, version, startedAt, copies, associations } = node;
  if (freeBytes === undefined) return [];
  const disk = [diskMeter(node), t("ofWhole", { whole: formatSize(totalBytes) })];
  return [
    { label: t("freeSpace"), value: formatSize(freeBytes), note: disk },
    { label: t("version"), value: version, note: [t("startedAt"), " ", timeOf(startedAt)] },
    { label: t("copiesShort"), value: copiesOf(node), note: t(copies ? "copiesInSync" : "noReplicas") },
    associations !== undefined && { label: t("associations"), value: formatNumber(associations), note: t("atHome") },
  ];
}

/** @param {ClusterNode} node */
function factsOf(node) {
  return [
    [t("state"), stateOf(node)],
    ["ID", code(node.node)],
    node.hostName && [t("hostName"), node.hostName],
    node.zone && [t("zone"), node.zone],
    node.lowWaterBytes && [t("lowWater"), formatSize(node.lowWaterBytes)],
    node.publicUrl && [t("publicUrl"), node.publicUrl],
    node.relay && [t("relayAddress"), node.relay],
    node.lastContactAt && [t("lastContact"), timeOf(node.lastContactAt)],
  ];
}

/**
 * @param {HTMLElement} opener
 * @param {string} id
 */
export function nodeView(opener, id) {
  const [warnings, figures, details, traffic] = [banners(), tiles(), facts(), trafficChart()];
  /** @type {ClusterNode} */
  let node = { node: id, name: "", isReachable: false, alarms: [] };
  /** @type {{label: string, kind?: string, show: (one: import("./console_status.js").Certificate) => any}[]} */
  const columns = [
    { label: t("name"), kind: "wide", show: ({ name }) => twoLines(name, null) },
    { label: t("validFor"), show: ({ expiresAt }) => validityOf(expiresAt) },
    { label: t("ends"), kind: "wide", show: ({ expiresAt }) => formatFullTime(expiresAt) },
  ];
  const certificates = new Table({
    label: t("nodeCertificates"),
    read: async () => ({ items: node.certificates ?? [] }),
    emptyText: t("noCertificates"),
    keyOf: JSON.stringify,
    columns,
  });
  const service = button(null, t("drain"), () => view.run(() => toggleService(node)), {
    class: "button",
    hidden: true,
  });
  const replicas = replicasTable(() => node.replicas ?? []);
  const refresh = async () => {
    try {
      const found = (await withMembers(await readStatus())).find((one) => one.node === id);
      if (!found) throw new Error(t("noSuchNode"));
      node = found;
    } catch (error) {
      details.show([[t("state"), badge("warn", t("unknown"))]]);
      throw error;
    }
    view.heading.textContent = nodeName(id);
    [service.textContent, service.hidden] = [t(node.drained ? "undrain" : "drain"), false];
    warnings.show(alarmsOf(node, nodeName(id)));
    figures.show(figuresOf(node));
    details.show(factsOf(node));
    traffic.show([node]);
    await Promise.all([replicas.refresh(), certificates.refresh()]);
  };
  const parts = [
    { root: warnings.root, refresh },
    figures,
    details,
    section(t("replicasOfNode"), { root: replicas.root }),
    section(t("traffic"), traffic),
    section(t("nodeCertificates"), { root: certificates.root }),
  ];
  const tools = [ifOperator(button("rename", t("rename"), () => view.run(() => rename(node)))), ifOperator(service)];
  const back = backLink("#overview", t("overview"));
  /** @type {ReturnType<typeof consoleView>} */
  const view = consoleView({ opener: [opener, back], title: t("node"), tools, parts });
  return view;
}

/**
 * Returns a box with a card for each machine: its node, its member, its disk and its catch-ups.
 * @returns {{root: HTMLElement, show: (nodes: ClusterNode[], members: import("./console_status.js").Voter[]) => void}}
 */
export function machineCards() {
  const cards = box("div", "tiles machines", (lines) =>
    element("div", { class: "tile" }, lines.filter(Boolean).map((/** @type {any} */ line) => element("div", {}, line))),
  );
  const hostOf = (address = "") => address.replace(/:\d+$/, "");
  /** @type {(nodes: ClusterNode[], members: import("./console_status.js").Voter[]) => void} */
  const show = (nodes, members) => {
    const alone = new Set(members);
    const ofNodes = nodes.map((node) => {
      const member = [...alone].find(
        ({ address }) => (nodes.length === 1 && members.length === 1) || hostOf(address) === hostOf(node.relay),
      );
      if (member) alone.delete(member);
      const days = node.fullInDays ?? Infinity;
      return [
        nodeLink(node.node),
        stateOf(node),
        placeOf(node),
        node.freeBytes !== undefined && freeSpaceOf(node),
        days <= FORECAST_MAX_DAYS && t("fullInDays", { count: days }),
        member && t(member.isReachable ? "memberRuns" : "memberIsSilent"),
        ...(node.replicas ?? []).map(({ progress }) => progress),
      ];
    });
    const ofMembers = [...alone].map(({ id, address, isReachable }) => [
      t("memberOf", { id: String(id) }),
      isReachable ? badge("good", t("inService")) : badge("bad", t("noReply")),
      address,
    ]);
    cards.show([...ofNodes, ...ofMembers]);
  };
  return { root: cards.root, show };
}
