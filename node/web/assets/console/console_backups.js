// Backups on the first page: what a restore would bring back, and the form that protects the installation.

import { caller, consoleForm, explain, siteAt } from "./console_parts.js";
import { nodeName } from "./console_status.js";
import { call } from "/web/api.js";
import { button, element } from "/web/dom.js";
import { showValues } from "/web/form_dialog.js";
import { formatSize, formatTime, visibleName } from "/web/format.js";
import { placeFault } from "/web/resource_faults.js";
import { bodyOf, fieldOf } from "/web/resource_settings.js";
import { wordsOf } from "/web/resource_words.js";
import { TARGETS } from "/web/targets.js";
import { box, section } from "/web/view_parts.js";

/** @typedef {import("/web/resource_types.js").Item} Item */
/** @typedef {import("/web/resource_types.js").Setting} Setting */

const say = wordsOf("backups", {
  heading: ["Backups", "Sicherungen"],
  isProtected: ["Protected", "Geschützt"],
  isUnprotected: ["Not protected", "Nicht geschützt"],
  isIncomplete: ["The backup is incomplete", "Die Sicherung ist unvollständig"],
  isUnknown: ["The state of the backups is unknown", "Der Stand der Sicherungen ist unbekannt"],
  isSuperseded: [
    "A restored server has taken over, or the backup is newer than this server",
    "Ein wiederhergestellter Server hat übernommen, oder die Sicherung ist neuer als dieser Server",
  ],
  last: ["Last backup: {time}.", "Letzte Sicherung: {time}."],
  noBackup: ["No backup has been written since the start.", "Seit dem Start wurde keine Sicherung geschrieben."],
  saved: ["Everything is saved.", "Alles ist gesichert."],
  saving: ["Changes are on their way to the bucket.", "Änderungen sind auf dem Weg in den Bucket."],
  past: [
    "A restore can return to any time since {time}. The past takes {size}.",
    "Eine Wiederherstellung kann zu jedem Zeitpunkt seit {time} zurückkehren. Das belegt {size}.",
  ],
  noPast: [
    "The backup keeps only the newest state, so it cannot undo a mistake.",
    "Die Sicherung behält nur den neuesten Stand und kann darum keinen Fehler rückgängig machen.",
  ],
  keepPast: ["Keep the past", "Frühere Stände behalten"],
  keepPastText: [
    "A restore can then return to any moment of these days. After this, you cannot roll back to filegrid 0.5.",
    "Eine Wiederherstellung erreicht dann jeden Moment dieser Tage. Eine Rückkehr zu filegrid 0.5 ist danach unmöglich.",
  ],
  further: ["A restore also needs these targets: {names}.", "Eine Wiederherstellung braucht auch diese Ziele: {names}."],
  silent: ["No reply from: {names}.", "Keine Antwort von: {names}."],
  missing: ["A restore would not bring back:", "Eine Wiederherstellung brächte nicht zurück:"],
  others: [" and {count} more", " und {count} weitere"],
  protect: ["Protect this installation", "Diese Installation schützen"],
  protectText: [
    "A bucket receives the files, accounts, bin and history of all present and future associations.",
    "Ein Bucket erhält Dateien, Konten, Papierkorb und Verlauf aller heutigen und künftigen Kunden.",
  ],
  existing: ["Target", "Ziel"],
  newBucket: ["Another bucket", "Ein anderer Bucket"],
  submit: ["Test and protect", "Testen und schützen"],
  keepKey: ["Keep the secrets key elsewhere", "Bewahren Sie den Schlüssel woanders auf"],
  keepKeyText: [
    "The bucket works, and backups begin. None can be restored without the nodes' file secrets.key. " +
      "Keep a copy away from these machines and from the bucket, together with this command.",
    "Die Sicherungen beginnen. Ohne die Datei secrets.key der Knoten sind sie nicht lesbar. " +
      "Bewahren Sie eine Kopie fern von diesen Rechnern und vom Bucket auf, zusammen mit diesem Befehl.",
  ],
  command: ["Restore command", "Befehl zur Wiederherstellung"],
});

const BUCKETS = ["s3", "azure", "gcs"];
/** Associations that are named for one reason. `filegridctl backups` lists all. */
const NAMES_MAX_COUNT = 10;
const PROPOSED_DAYS = 7;
const TIMEOUT_MS = 20_000;

/**
 * Returns the settings of a bucket, which are hidden while an existing target is chosen.
 * @returns {Setting[]}
 */
function bucketSettings() {
  const all = /** @type {Setting[]} */ (TARGETS.settings(/** @type {any} */ ({ site: siteAt("targets") })));
  return all
    .filter((one) => one && !["name", "association", "protects", "keepDays"].includes(one.name))
    .filter((one) => BUCKETS.some((kind) => one.isShown?.({ kind }) ?? true))
    .map((one) => ({
      ...one,
      ...(one.name === "kind" && { choices: BUCKETS, initial: "s3", isNarrow: false }),
      isShown: (/** @type {Item} */ values) => !values.existing && (one.isShown?.(values) ?? true),
    }));
}

async function protect() {
  /** @type {{items: Item[]}} */
  const { items } = await call("GET", "/admin/targets");
  const targets = items.filter(({ kind, association }) => BUCKETS.includes(kind) && !association);
  const options = [["", say("newBucket")], ...targets.map(({ id, name }) => [id, visibleName(name)])];
  const settings = bucketSettings();
  const result = await consoleForm(say("protect"), {
    text: say("protectText"),
    action: say("submit"),
    fields: [
      targets.length > 0 && { name: "existing", label: say("existing"), type: "choice", options, value: "" },
      ...settings.map((setting) => fieldOf(setting, TARGETS.say)),
    ],
    save: (values, changed) => {
      const route = `/admin/backups/protect${values.existing ? `?target=${values.existing}` : ""}`;
      return call("POST", route, bodyOf(settings, values, changed)).catch((error) => {
        throw placeFault(error, TARGETS, settings);
      });
    },
  });
  if (!result) return;
  const command = result.restoreCommand.replace(/'[^']*'|\\'|( --)/g, breakBeforeOption);
  await showValues(say("keepKey"), say("keepKeyText"), [[say("command"), command]]);
}

/** @param {Item} target */
function keepPast({ id }) {
  const days = { name: "keepDays", label: TARGETS.say("keepDays"), type: "number", max: 365, isRequired: true };
  return consoleForm(say("keepPast"), {
    text: say("keepPastText"),
    action: say("keepPast"),
    fields: [{ ...days, value: PROPOSED_DAYS }],
    save: ({ keepDays }) => call("PATCH", `/admin/targets/${id}`, { keepDays }),
  });
}

/** @param {Item} target */
function pastLine({ protects, restorableSince, pastBytes }) {
  if (!restorableSince) return protects && say("noPast");
  return say("past", { time: formatTime(restorableSince), size: formatSize(pastBytes) });
}

/** @type {(match: string, option?: string) => string} */
const breakBeforeOption = (match, option) => (option ? " \\\n  --" : match);

/**
 * Returns a line for each reason, with its associations.
 * @param {Item[]} unprotected
 */
function missingLines(unprotected) {
  return [...new Set(unprotected.map(({ reason }) => reason))].map((reason) => {
    const all = unprotected.filter((one) => one.reason === reason);
    const names = all.slice(0, NAMES_MAX_COUNT).map(({ name }) => say("quoted", { name }));
    const more = all.length > NAMES_MAX_COUNT ? say("others", { count: all.length - NAMES_MAX_COUNT }) : "";
    return visibleName(`${say("missing")} ${names.join(", ")}${more} (${reason}).`);
  });
}

/**
 * Returns the tone and the key of the heading.
 * @param {Item} status
 */
function verdictOf({ isSuperseded, isProtected, unavailableNodes, targets }) {
  if (isSuperseded) return ["bad", "isSuperseded"];
  if (unavailableNodes.length > 0) return ["warn", "isUnknown"];
  if (isProtected) return ["good", "isProtected"];
  return ["warn", targets.some((/** @type {Item} */ one) => one.protects) ? "isIncomplete" : "isUnprotected"];
}

/** @param {Item} status */
function linesOf({ lastBackupAt, isProtected, isCurrent, unavailableNodes, targets, furtherTargets, unprotected }) {
  const further = furtherTargets.slice(0, NAMES_MAX_COUNT).map((/** @type {Item} */ { name }) => visibleName(name));
  const last = lastBackupAt ? say("last", { time: formatTime(lastBackupAt) }) : say("noBackup");
  return [
    isProtected ? `${last} ${say(isCurrent ? "saved" : "saving")}` : last,
    ...targets.map(pastLine),
    further.length > 0 && say("further", { names: further.join(", ") }),
    unavailableNodes.length > 0 && say("silent", { names: unavailableNodes.map(nodeName).join(", ") }),
    ...targets.map((/** @type {Item} */ { name, error }) => error && visibleName(`${name}: ${error}`)),
    ...missingLines(unprotected),
  ].filter(Boolean);
}

/**
 * @param {(action: () => Promise<unknown>) => unknown} run Runs an action, and refreshes the view.
 * @param {(isProtected: boolean) => void} noteProtected
 */
export function backupsSection(run, noteProtected) {
  const state = box("div", null, ({ tone, key, lines }) => {
    const paragraphs = lines.map((/** @type {any} */ line) => element("p", {}, line));
    return element("div", { class: `backups ${tone}` }, element("strong", {}, say(key)), paragraphs);
  });
  const opener = button(null, say("protect"), () => run(protect), { class: "button small", hidden: true });
  /** @type {Item} Protecting target that keeps no past. */
  let shallow;
  const proposal = button(null, say("keepPast"), () => run(() => keepPast(shallow)), {
    class: "button small",
    hidden: true,
  });
  const refresh = async () => {
    try {
      const status = await call("GET", "/admin/backups", undefined, AbortSignal.timeout(TIMEOUT_MS));
      const [tone, key] = verdictOf(status);
      state.show([{ tone, key, lines: linesOf(status) }]);
      opener.hidden = caller.isViewer || status.isProtected || status.isSuperseded;
      shallow = status.targets.find((/** @type {Item} */ one) => one.protects && !one.keepDays);
      proposal.hidden = caller.isViewer || !shallow || !opener.hidden;
      noteProtected(tone === "good");
    } catch (error) {
      state.show([{ tone: "warn", key: "isUnknown", lines: [explain(error)] }]);
      noteProtected(false);
    }
  };
  return section(say("heading"), { root: state.root, refresh }, element("div", {}, opener, proposal));
}
