// What an account has done lately, and what works on its folder.

import { call } from "/web/api.js";
import { element } from "/web/dom.js";
import { fingerprintOf } from "/web/fingerprints.js";
import { formatTime, visibleName } from "/web/format.js";
import { Table } from "/web/table.js";
import { columnsOf } from "./history_view.js";
import { wordsOf } from "./resource_words.js";
import { code, facts, section } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Site} Site */

const say = wordsOf("activity", {
  recentFiles: ["Recent files", "Letzte Dateien"],
  noFiles: ["This account has not transferred a file lately.", "Dieses Konto hat zuletzt keine Datei übertragen."],
  lastRefusal: ["Last refusal", "Letzte Ablehnung"],
  fingerprints: ["Fingerprints of its keys", "Fingerabdrücke seiner Schlüssel"],
  flows: ["Flows of its folder", "Abläufe seines Ordners"],
  expectations: ["Deadlines of its folder", "Fristen seines Ordners"],
});

const TRANSFERS = "file.created,file.replaced,file.downloaded";
const REFUSALS = "login.failed,access.denied,transfer.failed";

/** @type {Record<string, (job: Item) => string[]>} */
const PATHS_OF = {
  flows: ({ from, to }) => [from, to].filter(({ target }) => !target).map(({ path }) => path),
  expectations: ({ paths }) => paths,
};

/**
 * Returns links to the flows or expectations with a path below the root of an account.
 * @param {string} name
 * @param {Item} account
 * @param {Site} site
 */
async function jobsAt(name, { chroot }, site) {
  const isBelow = (/** @type {Item} */ job) => (/** @type {string} */ path) =>
    `${job.root}/${path}/`.replace(/\/+/g, "/").startsWith(`${chroot}/`);
  const jobs = ((await site.related?.(name)) ?? []).filter((job) => PATHS_OF[name](job).some(isBelow(job)));
  const linkOf = (/** @type {Item} */ job) =>
    element(
      "div",
      {},
      element("a", { href: `#manage/${name}/${job.id}` }, visibleName(job.description || PATHS_OF[name](job)[0])),
    );
  return jobs.length > 0 && [say(name), jobs.map(linkOf)];
}

/** @param {Item} account */
async function fingerprintsOf({ rsaKey }) {
  const blobs = (rsaKey ?? "").match(/AAAA[\w+/=]+/g) ?? [];
  const all = (await Promise.all(blobs.map(fingerprintOf))).filter(Boolean);
  return all.length > 0 && [say("fingerprints"), all.map((text) => element("div", {}, code(text)))];
}

/**
 * Returns the parts of an account's page.
 * @param {Site} site
 * @param {() => Item | undefined} current
 * @returns {import("./resource_types.js").Part[]}
 */
export function activitySections(site, current) {
  const { historyRoute } = site;
  /** @type {(types: string, limit: number) => Promise<Item[]>} */
  const search = async (types, limit) => {
    const query = new URLSearchParams({ actor: current()?.username, types, limit: String(limit) });
    return historyRoute ? (await call("GET", historyRoute + query)).items : [];
  };
  const details = facts();
  const refresh = async () => {
    const account = current() ?? {};
    const jobs = Object.keys(PATHS_OF).map((name) => jobsAt(name, account, site));
    const [[refusal], ...others] = await Promise.all([search(REFUSALS, 1), fingerprintsOf(account), ...jobs]);
    const text = refusal && `${formatTime(Date.parse(refusal.time))}: ${refusal.data.reason}`;
    details.show([text && [say("lastRefusal"), text], ...others]);
  };
  if (!historyRoute) return [{ root: details.root, refresh }];
  const [event, subject, , time] = columnsOf({
    route: historyRoute,
    href: site.isOperator ? "#history" : "#manage/history",
  });
  const read = async () => ({ items: await search(TRANSFERS, 5) });
  const table = new Table({
    label: say("recentFiles"),
    columns: [event, subject, time],
    read,
    emptyText: say("noFiles"),
  });
  return [{ root: details.root, refresh }, section(say("recentFiles"), table)];
}
