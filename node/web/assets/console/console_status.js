// State of the nodes as `GET /admin/status` reports it, and the names that people know them by.

import { call } from "/web/api.js";
import { element } from "/web/dom.js";
import { visibleName } from "/web/format.js";

/**
 * @typedef {{at: number, receivedBytes: number, sentBytes: number}} Sample Traffic of one minute.
 * @typedef {{name: string, expiresAt: number}} Certificate
 * @typedef {{group: string, role: string, progress: string | null, remarks?: string[]}} Replica
 * @typedef {{name: string, severity: string, text: string, since?: number | null, remedy?: string,
 *   countsJobs?: boolean, associations?: string[]}} Alarm
 * @typedef {{id: number, address: string, isReachable: boolean}} Voter Member of the metadata cluster.
 * @typedef {{items: Status[], members: Voter[], verdict: {copies: number, spareMachines: number}}} Cluster
 *
 * @typedef {object} Status The optional fields are missing if the node does not reply.
 * @property {string} node
 * @property {string} name
 * @property {boolean} isReachable
 * @property {Alarm[]} alarms
 * @property {boolean} [isLeaving]
 * @property {string} [zone]
 * @property {Replica[]} [replicas]
 * @property {string} [version]
 * @property {string} [hostName]
 * @property {number} [startedAt]
 * @property {number} [freeBytes]
 * @property {number} [totalBytes]
 * @property {number} [lowWaterBytes]
 * @property {number | null} [fullInDays]
 * @property {Certificate[]} [certificates]
 * @property {{wanted: number, inSync: number} | null} [copies]
 * @property {Sample[]} [traffic]
 */

/** A request that hangs must not leave the last good state on the screen. */
const TIMEOUT_MS = 20_000;

/** @type {Map<string, string>} */
const names = new Map();

/** @returns {Promise<Status[]>} */
export async function readStatus() {
  return (await readCluster()).items;
}

/** @returns {Promise<Cluster>} */
export async function readCluster() {
  /** @type {Cluster} */
  const cluster = await call("GET", "/admin/status", undefined, AbortSignal.timeout(TIMEOUT_MS));
  const { items } = cluster;
  for (const { node, name, hostName } of items) {
    const isAmbiguous = items.some((other) => other.node !== node && other.hostName === hostName);
    if (name) names.set(node, name);
    else if (hostName) names.set(node, isAmbiguous ? `${hostName} (${node.slice(0, 6)})` : hostName);
  }
  return cluster;
}

/** Requests the names of the nodes unless they are known. After a failure, views show the IDs. */
export async function learnNodeNames() {
  if (names.size === 0) await readStatus().catch(() => {});
}

/**
 * Returns the name that the operator has given to a node, or else that of its host, or else its ID.
 * @param {string} id
 */
export function nodeName(id) {
  return visibleName(names.get(id) ?? id);
}

/** @param {string} id */
export function nodeLink(id) {
  return element("a", { href: `#nodes/${id}` }, nodeName(id));
}
