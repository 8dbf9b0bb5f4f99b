// Question before a new bucket mirror adopts existing objects: their number, and who could read them.

import { call, can, readPages, session } from "/web/api.js";
import { choose } from "/web/dialogs.js";
import { element } from "/web/dom.js";
import { visibleName } from "/web/format.js";
import { wordsOf } from "./resource_words.js";

/** @typedef {import("./resource_types.js").Item} Item */

const say = wordsOf("bucketAdoption", {
  question: ["Show the bucket's files in this folder?", "Dateien des Buckets in diesem Ordner zeigen?"],
  accept: ["Show the files", "Dateien zeigen"],
  found: [
    "{count} file in the bucket would appear in {path}.|{count} files in the bucket would appear in {path}.",
    "{count} Datei des Buckets würde in {path} erscheinen.|{count} Dateien des Buckets würden in {path} erscheinen.",
  ],
  foundMany: [
    "The bucket is too large to count. Its files would appear in {path}: at least {count}.",
    "Der Bucket ist zu groß zum Zählen. Seine Dateien würden in {path} erscheinen: mindestens {count}.",
  ],
  notCounted: [
    "The files in the bucket could not be counted ({reason}). Any that are there would appear in {path}.",
    "Die Dateien im Bucket ließen sich nicht zählen ({reason}). Vorhandene würden in {path} erscheinen.",
  ],
  accounts: ["Accounts that could read files there:", "Konten, die dort Dateien lesen könnten:"],
  accountsNone: ["None of the accounts could read them.", "Keines der Konten könnte sie lesen."],
  accountsUnknown: [
    "You cannot list the accounts, so it is unknown which could read them.",
    "Sie können die Konten nicht auflisten. Daher ist unbekannt, welche sie lesen könnten.",
  ],
  links: ["Links that could deliver files there:", "Links, die dort Dateien ausliefern könnten:"],
  linksNone: ["No link that you can see would deliver them.", "Kein für Sie sichtbarer Link würde sie ausliefern."],
  linksUnknown: [
    "You cannot list the links, so it is unknown which would deliver them.",
    "Sie können die Links nicht auflisten. Daher ist unbekannt, welche sie ausliefern würden.",
  ],
  ownLinks: [
    "You might see only your own links. Links of other users could deliver the files too.",
    "Sie sehen womöglich nur Ihre eigenen Links. Auch die anderer Benutzer könnten die Dateien ausliefern.",
  ],
  unlisted: [
    "API keys, and accounts and links outside your own folder, are not listed.",
    "API-Schlüssel sowie Konten und Links außerhalb Ihres eigenen Ordners sind nicht aufgeführt.",
  ],
  more: ["{count} more", "{count} weitere"],
});

/** Lines of one list. An association may have thousands of accounts and links. */
const SHOWN_MAX_COUNT = 10;
/** Statuses with which the mirror itself would be refused. */
const REFUSALS = [400, 403, 409];

/**
 * Returns the names in a path, or in several paths that follow each other.
 * @param {string[]} paths
 */
export function namesOf(...paths) {
  return paths.flatMap((path) => path.split("/")).filter(Boolean);
}

/** @type {(outer: string[], inner: string[]) => boolean} */
const contains = (outer, inner) => outer.every((name, index) => name === inner[index]);

/** @type {(one: string[], other: string[]) => boolean} */
export const overlap = (one, other) => contains(one, other) || contains(other, one);

/**
 * Returns the directories in which the rights of an account begin: its root, and each of its folders.
 * @param {Item} account
 * @returns {{names: string[], isReadable: boolean}[]}
 */
function areasOf({ chroot, accessRights, rights, folders }) {
  const reads = (/** @type {string[]} */ granted) => granted.includes("list") || granted.includes("download");
  const root = { name: "", path: chroot, rights: rights ?? (accessRights === "WO" ? [] : ["list"]) };
  /** @type {Item[]} */
  const all = [root, ...(folders ?? [])].filter(({ pathHidden }) => !pathHidden);
  const placed = all.filter(({ path }) => path).sort((one, other) => other.name.length - one.name.length);
  return all.map(({ name, rights: granted }) => {
    // A folder without a path lies in the nearest one that has a path.
    const base = placed.find((one) => contains(namesOf(one.name), namesOf(name))) ?? root;
    const below = namesOf(name).slice(namesOf(base.name).length);
    return { names: namesOf(base.path, ...below), isReadable: reads(granted) };
  });
}

/**
 * Returns true if an account can list or download files in a directory, or in a part of it.
 * @param {Item} account
 * @param {string[]} directory
 */
function accountReads(account, directory) {
  const areas = areasOf(account).sort((one, other) => other.names.length - one.names.length);
  const deciding = areas.find(({ names }) => contains(names, directory));
  const inner = areas.filter(({ names }) => contains(directory, names));
  return account.enabled && [deciding, ...inner].some((area) => area?.isReadable);
}

/**
 * Returns true if a link delivers files of a directory, or of a part of it.
 * @param {Item} link
 * @param {string[]} directory
 */
function linkReads({ enabled, access, status, root, paths }, directory) {
  const isOpen = enabled && access !== "upload" && !status?.endedReason;
  // For a user with folders, the paths can begin at the user's root instead of the link's.
  const roots = session.me.folders || session.me.rights ? [root, "/"] : [root];
  const reaches = (/** @type {string} */ path) => roots.some((one) => overlap(namesOf(one, path), directory));
  return isOpen && paths.some(reaches);
}

/** @param {Item} link */
function linkName({ root, paths, description }) {
  const shown = paths.map((/** @type {string} */ path) => `/${namesOf(root, path).join("/")}`).join(", ");
  return description ? `${shown} (${description})` : shown;
}

/**
 * @param {"accounts" | "links"} kind
 * @param {string[] | undefined} names Undefined if the user cannot list them.
 */
function listOf(kind, names) {
  if (!names?.length) return [element("p", {}, say(names ? `${kind}None` : `${kind}Unknown`))];
  const lines = names.slice(0, SHOWN_MAX_COUNT).map((name) => visibleName(name));
  if (names.length > SHOWN_MAX_COUNT) lines.push(say("more", { count: names.length - SHOWN_MAX_COUNT }));
  return [element("p", {}, say(kind)), element("ul", {}, ...lines.map((line) => element("li", {}, line)))];
}

/**
 * Returns the paragraphs and lists that say who can read a directory.
 * @param {string[]} directory
 */
async function readersOf(directory) {
  const unknown = () => undefined;
  /** @type {[Item[] | undefined, {items: Item[]} | undefined]} */
  const [accounts, links] = await Promise.all([
    can("ftpaccount.list") ? call("GET", "/ftpaccounts").catch(unknown) : undefined,
    can("share.manage") ? readPages("/shares", Infinity).catch(unknown) : undefined,
  ]);
  // An account sees the links of others only if `share.manage` is among its management scopes.
  const own = accounts?.find(({ login }) => login === session.me.login);
  const seesAllLinks = !session.me.login || own?.scopes?.split(" ").includes("share.manage");
  const usernames = accounts?.filter((account) => accountReads(account, directory)).map(({ username }) => username);
  return [
    ...listOf("accounts", usernames),
    ...listOf("links", links?.items.filter((link) => linkReads(link, directory)).map(linkName)),
    links && !seesAllLinks && element("p", {}, say("ownLinks")),
    element("p", {}, say("unlisted")),
  ];
}

/**
 * Returns true if a new bucket mirror adopts no objects, or if the user wants them. Fails if the mirror is refused.
 * @param {Item} mirror Body that creates it.
 * @param {import("./collection.js").Collection} at
 */
export async function confirmAdoption(mirror, at) {
  const { objects, hasMore, error } = await call("POST", `${at.site.route}/bucket/preview`, mirror).catch((failure) =>
    REFUSALS.includes(failure.status) ? Promise.reject(failure) : { objects: null, error: at.explain(failure) },
  );
  if (objects === 0 && !hasMore) return true;
  const key = objects === null ? "notCounted" : hasMore ? "foundMany" : "found";
  const text = visibleName(say(key, { count: objects, path: mirror.path, reason: error }));
  const choices = [{ label: say("accept"), value: true, isDangerous: true }];
  return Boolean(await choose(say("question"), text, choices, ...(await readersOf(namesOf(mirror.path)))));
}
