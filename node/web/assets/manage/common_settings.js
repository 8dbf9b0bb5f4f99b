// Settings that several resources have alike.

import { common } from "./resource_words.js";

/** @typedef {import("./resource_types.js").Collection} Collection */
/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Setting} Setting */

/** Usual names that look like endings, as in the server's `pattern_warnings.rs`. */
const HIDDEN_NAMES = [".env", ".git", ".hg", ".idea", ".ssh", ".svn"];

/**
 * Returns a warning for the first pattern that looks like a list or a bare ending, or an empty text.
 * @param {string[]} patterns
 */
function patternWarningOf(patterns) {
  for (const pattern of patterns) {
    const plain = pattern.replace(/\\.|\[[^\]]*\]/g, "_");
    // Braces that are still open are being typed.
    const isList = /[;|]|, |^\*\..* \*\./.test(plain) || plain.replace(/\{[^}]*\}?/g, "").includes(",");
    const hasBrackets = /\.\[[^\]]*,/.test(pattern);
    if (isList || hasBrackets) return common("patternIsList", { pattern, example: "*.{csv,xml}" });
    const isEnding = /^\.[a-z\d]{1,4}$/i.test(pattern) && !HIDDEN_NAMES.includes(pattern);
    if (isEnding) return common("patternIsEnding", { pattern });
  }
  return "";
}

/** Returns the patterns of a text that separates them by commas, or null for any other text. */
const commaListOf = (/** @type {string} */ text) =>
  /,/.test(text) && !/[{\\[]/.test(text) ? text.split(/\s*,\s*/).filter(Boolean) : null;

/** Parts of a setting with one pattern a line. */
export const PATTERNS = { type: "list", fault: "patternFault", warningOf: patternWarningOf };
/** @type {Setting} */
export const DESCRIPTION = { name: "description", keepsEmpty: true };
/**
 * The server takes one pattern, in which a comma outside braces is a part of a name. People mean a list.
 * @type {Setting}
 */
export const MATCH = {
  name: "match",
  fault: "patternFault",
  toApi: (text) => (commaListOf(text) ? `{${commaListOf(text)}}` : text),
  warningOf: (text) => patternWarningOf(commaListOf(text) ?? [text]),
};
/** Patterns that the server leaves out unless a list replaces them. */
export const TEMPORARY_NAMES =
  "*.filepart *.part *.partial *.tmp *.writing *.crdownload .in.* ~* ._* .DS_Store".split(" ");
/** @type {Setting} */
export const EXCLUDE = {
  name: "exclude",
  ...PATTERNS,
  fold: "more",
  initial: TEMPORARY_NAMES,
  usual: TEMPORARY_NAMES,
  keepsEmpty: true,
  toForm: ({ exclude }) => exclude ?? TEMPORARY_NAMES,
  toApi: (patterns) => (patterns.join("\n") === TEMPORARY_NAMES.join("\n") ? null : patterns),
};

const EXPIRY_WARNING_MS = 14 * 86_400_000;
const SPEED = { type: "size", unit: "MB", suffix: "/s" };

/** @type {Setting[]} */
export const LIMITS = [
  { name: "maxBytes", type: "size" },
  { name: "maxFiles", type: "number" },
  { name: "uploadBytesPerSecond", ...SPEED },
  { name: "downloadBytesPerSecond", ...SPEED },
  { name: "maxSessions", type: "number" },
  {
    name: "allowedNetworks",
    toForm: (/** @type {Item} */ item) => item.allowedNetworks?.join(", "),
    toApi: (/** @type {string} */ text) => text.split(/[\s,]+/).filter(Boolean),
  },
].map((setting) => ({ ...setting, fold: "limits", isNarrow: true }));

/**
 * Returns the choice of a time zone, which proposes that of the browser.
 * @param {Item} [item]
 * @returns {Setting}
 */
export function timeZoneSetting(item) {
  const initial = Intl.DateTimeFormat().resolvedOptions().timeZone;
  const zones = new Set(["UTC", initial, item?.timeZone ?? "UTC", ...Intl.supportedValuesOf("timeZone")]);
  return { name: "timeZone", type: "choice", initial, options: [...zones].map((zone) => [zone, zone]) };
}

/**
 * Returns the name of a target or key, or the beginning of its ID if the user cannot list it.
 * @param {Collection} at
 * @param {string} resource
 * @param {string} id
 * @returns {string}
 */
export function relatedName(at, resource, id) {
  return at.related[resource]?.find((one) => one.id === id)?.name ?? id.slice(0, 8);
}

/**
 * Returns the options for the items of another resource. The IDs in `present` stay even if they are not listed.
 * @param {Collection} at
 * @param {string} resource
 * @param {(item: Item) => boolean} fits
 * @param {(string | null | undefined)[]} present
 */
export function relatedOptions(at, resource, fits, present) {
  const ids = [...(at.related[resource] ?? []).filter(fits).map(({ id }) => id), ...present].filter(Boolean);
  return [...new Set(ids)].map((id) => [id, relatedName(at, resource, id)]);
}

/**
 * Returns the choice of the target of a mirror or an archive, which cannot be an FTP server.
 * @param {Collection} at
 * @param {Item} [item]
 * @param {(target: Item) => boolean} fits
 * @returns {Setting}
 */
export function storageSetting(at, item, fits = ({ kind }) => kind !== "ftp") {
  // Who cannot list targets may still know the ID of one.
  if (!at.related.targets) return { name: "target", isRequired: true, placeholder: "ID" };
  const options = relatedOptions(at, "targets", fits, [item?.target]);
  return {
    name: "target",
    type: "choice",
    isRequired: true,
    options: options.length === 1 ? options : [[null, common("choose")], ...options],
    hint: options.length === 0 ? common("noTargets") : undefined,
  };
}

/** @type {(item: Item) => import("./resource_types.js").State | undefined} */
export function expiryStateOf({ expiresAt }) {
  const leftMs = (expiresAt ?? Infinity) - Date.now();
  if (leftMs <= 0) return { tone: "idle", text: common("expired") };
  return leftMs < EXPIRY_WARNING_MS ? { tone: "warn", text: common("expiresSoon") } : undefined;
}
