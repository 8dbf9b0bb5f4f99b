// Dialogs that restore everything which one account has deleted or replaced since a time.

import { call } from "./api.js";
import { choose } from "./dialogs.js";
import { element } from "./dom.js";
import { FieldError, showForm } from "./form_dialog.js";
import { formatFullTime, formatSize, visibleName } from "./format.js";
import { addTexts, t } from "./texts.js";
import { showToast } from "./toasts.js";

addTexts({
  undoAccident: ["Undo an accident", "Missgeschick rückgängig machen"],
  undoText: [
    "Restores everything that one account has deleted or replaced since a time.",
    "Stellt alles wieder her, was ein Konto seit einem Zeitpunkt gelöscht oder ersetzt hat.",
  ],
  undoAccount: ["Account", "Konto"],
  undoSince: ["Since", "Seit"],
  undoPreview: ["Preview", "Vorschau"],
  undoNothing: [
    "The bin has nothing from this account since that time.",
    "Der Papierkorb enthält nichts von diesem Konto seit diesem Zeitpunkt.",
  ],
  undoTitle: [
    "Restore {count} item?|Restore {count} items?",
    "{count} Eintrag wiederherstellen?|{count} Einträge wiederherstellen?",
  ],
  undoSummary: [
    "“{name}” has deleted or replaced {size} since {time}.",
    "„{name}“ hat seit {time} {size} gelöscht oder ersetzt.",
  ],
  undoReplaces: [
    "{count} present file goes to the bin.|{count} present files go to the bin.",
    "{count} jetzige Datei kommt in den Papierkorb.|{count} jetzige Dateien kommen in den Papierkorb.",
  ],
  undoFailed: [
    "{count} item stays in the bin.|{count} items stay in the bin.",
    "{count} Eintrag bleibt im Papierkorb.|{count} Einträge bleiben im Papierkorb.",
  ],
  undoAction: ["Restore all", "Alle wiederherstellen"],
  undoRunning: ["Restoring…", "Wiederherstellung läuft …"],
  undoDone: [
    "Restored {count} item.|Restored {count} items.",
    "{count} Eintrag wiederhergestellt.|{count} Einträge wiederhergestellt.",
  ],
});

/** Proposed time before the newest entry. */
const PROPOSED_MS = 3_600_000;
/** Entries that stay in the bin, and are named. */
const NAMED_MAX_COUNT = 10;

/**
 * @typedef {{restored: number, replaced: number, bytes: number, examples: string[],
 *   failed: {path: string, reason: string}[]}} Undone
 */

/**
 * Sends the request for all its pages, and returns their sum.
 * @param {string} route
 * @param {{deletedBy: string, since: number, dryRun?: boolean}} request
 */
async function undoAll(route, request) {
  /** @type {Undone} */
  const all = { restored: 0, replaced: 0, bytes: 0, examples: [], failed: [] };
  let cursor = null;
  do {
    /** @type {Undone & {cursor: string | null}} */
    const page = await call("POST", `${route}/undo`, { ...request, cursor });
    all.restored += page.restored;
    all.replaced += page.replaced;
    all.bytes += page.bytes;
    all.failed.push(...page.failed);
    if (all.examples.length === 0) all.examples = page.examples;
    cursor = page.cursor;
  } while (cursor);
  return all;
}

/** @param {string[]} lines */
function listOf(lines) {
  return lines.length > 0 && element("ul", { class: "points" }, ...lines.map((line) => element("li", {}, line)));
}

/** @param {Undone} undone */
function failuresOf({ failed }) {
  const lines = failed.slice(0, NAMED_MAX_COUNT).map(({ path, reason }) => visibleName(`${path}: ${reason}`));
  return [failed.length > 0 && element("p", {}, t("undoFailed", { count: failed.length })), listOf(lines)];
}

/**
 * Asks for the account and the time, shows what would return, and restores that.
 * @param {string} route Route of the bin.
 * @param {(error: any) => string} [explain]
 */
export async function undoAccident(route, explain) {
  /** @type {{deletedBy: string, deletedAt: number} | undefined} */
  const newest = (await call("GET", route)).items[0];
  const proposed = new Date((newest?.deletedAt ?? Date.now()) - PROPOSED_MS);
  const local = new Date(proposed.getTime() - proposed.getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
  const chosen = await showForm(t("undoAccident"), {
    text: t("undoText"),
    action: t("undoPreview"),
    explain,
    fields: [
      { name: "deletedBy", label: t("undoAccount"), value: newest?.deletedBy, isRequired: true },
      { name: "since", label: t("undoSince"), type: "moment", value: local, isRequired: true },
    ],
    save: async ({ deletedBy, since }) => {
      const request = { deletedBy, since: new Date(since).getTime() };
      const preview = await undoAll(route, { ...request, dryRun: true });
      if (preview.restored + preview.failed.length === 0) throw new FieldError("deletedBy", t("undoNothing"));
      return { request, preview };
    },
  });
  if (!chosen) return;
  const { request, preview } = chosen;
  const [name, time] = [visibleName(request.deletedBy), formatFullTime(request.since)];
  const isWanted = await choose(
    t("undoTitle", { count: preview.restored }),
    t("undoSummary", { name, time, size: formatSize(preview.bytes) }),
    [{ label: t("undoAction"), value: true }],
    listOf([...preview.examples.map(visibleName), ...(preview.restored > preview.examples.length ? ["…"] : [])]),
    preview.replaced > 0 && element("p", {}, t("undoReplaces", { count: preview.replaced })),
    ...failuresOf(preview),
  );
  if (!isWanted) return;
  showToast(t("undoRunning"));
  const undone = await undoAll(route, request);
  const done = t("undoDone", { count: undone.restored });
  if (undone.failed.length === 0) showToast(done);
  else await choose(t("undoAccident"), done, [{ label: t("done"), value: true }], ...failuresOf(undone));
}
