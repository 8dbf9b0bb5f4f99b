// Description of retention rules, with their runs.

import { call } from "/web/api.js";
import { formatSize, formatTime, visibleName } from "/web/format.js";
import { badge, timeOf, twoLines } from "/web/table.js";
import { MATCH, storageSetting, timeZoneSetting } from "./common_settings.js";
import { folderParts } from "./folder_control.js";
import { wordsOf } from "./resource_words.js";
import { authorName, confirm, remark, rowsSection, showRows } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Collection} Collection */
/** @typedef {import("./resource_types.js").Column} Column */
/** @typedef {import("./resource_types.js").Item} Item */

const say = wordsOf("retention", {
  text: [
    "A rule deletes, moves or archives the files of a folder once they are old enough. It runs once a day.",
    "Eine Regel löscht, verschiebt oder archiviert die Dateien eines Ordners, wenn sie alt genug sind. Einmal am Tag.",
  ],
  empty: ["There are no rules: all files stay.", "Es gibt keine Regeln: Alle Dateien bleiben."],
  add: ["New rule", "Neue Regel"],
  deleteText: [
    "Rules of the folders above then apply to its files, and may delete them.",
    "Für ihre Dateien gelten dann die Regeln der Ordner darüber, die sie löschen können.",
  ],
  disableText: [
    "Rules of the folders above then apply to its files, and may delete them.",
    "Für ihre Dateien gelten dann die Regeln der Ordner darüber, die sie löschen können.",
  ],
  path: ["Folder", "Ordner"],
  action: ["Action", "Aktion"],
  action_delete: ["Delete", "Löschen"],
  action_move: ["Move", "Verschieben"],
  action_archive: ["Archive at a target", "An einem Ziel archivieren"],
  action_keep: ["Protect from other rules", "Vor anderen Regeln schützen"],
  olderThanDays: ["After days", "Nach Tagen"],
  afterDays: ["after {count} day|after {count} days", "nach {count} Tag|nach {count} Tagen"],
  to: ["Move to", "Verschieben nach"],
  by: ["The age counts from", "Das Alter zählt ab"],
  by_modified: ["the last upload", "dem letzten Upload"],
  by_created: ["the first upload", "dem ersten Upload"],
  at: ["Time of day", "Uhrzeit"],
  removeEmptyDirectories: ["Also remove old empty folders", "Auch alte leere Ordner entfernen"],
  warningTitle: ["Let this rule delete files?", "Darf diese Regel Dateien löschen?"],
  warningText: [
    "Each day it deletes {files} in {path} and its subfolders {age}, also those that are there now.",
    "Sie löscht täglich {files} in {path} und den Unterordnern {age}, auch die, die jetzt dort liegen.",
  ],
  lossText: [
    "Other rules then apply to the files that this one no longer covers or protects, and may delete them.",
    "Für Dateien, die diese Regel nicht mehr erfasst oder schützt, gelten dann andere, die sie löschen können.",
  ],
  allFiles: ["all files", "alle Dateien"],
  amount: ["{files}, {size}", "{files}, {size}"],
  previewText: ["The next run would act on: {amount}.", "Der nächste Lauf beträfe: {amount}."],
  keptText: ["The rule protects: {amount}.", "Die Regel schützt: {amount}."],
  firstOnly: ["The first ones are listed.", "Die ersten sind aufgelistet."],
  runText: ["{action} in {path}: up to {amount}.", "{action} in {path}: bis zu {amount}."],
  runs: ["Runs", "Läufe"],
  noRuns: ["The rule has not run yet.", "Die Regel ist noch nicht gelaufen."],
  files: ["Files", "Dateien"],
  showFiles: ["Show the files", "Dateien anzeigen"],
  running: ["Running", "Läuft"],
  finished: ["Done", "Fertig"],
  failedCount: [
    "{count} file has failed|{count} files have failed",
    "{count} Datei gescheitert|{count} Dateien gescheitert",
  ],
});

/** @type {Column[]} */
const FILE_COLUMNS = [
  { label: say("file"), kind: "wide", show: ({ path, error }) => twoLines(path, error) },
  { label: say("size"), kind: "number", show: ({ type, size }) => (type === "file" ? formatSize(size) : "–") },
  { label: say("since"), show: ({ time }) => timeOf(time) },
];

/** @param {Item} run */
function amountOf({ files, bytes }) {
  return say("amount", { files: say("fileCount", { count: files }), size: formatSize(bytes) });
}

/** @param {Item | null | undefined} run */
function faultOf(run) {
  return run?.error ?? (run?.failed > 0 ? say("failedCount", { count: run?.failed }) : null);
}

/** @type {(title: string, text: string, page: Item) => Promise<unknown>} */
function showFiles(title, text, { items, cursor }) {
  return showRows(title, cursor ? `${text} ${say("firstOnly")}` : text, FILE_COLUMNS, items);
}

/** @type {(id: string, at: Collection) => import("./resource_types.js").Part} */
function runsSection(id, at) {
  const route = `${at.routeOf(id)}/runs`;
  /** @param {Item} run */
  const stateCell = (run) => {
    if (faultOf(run)) return twoLines(badge("bad", say("failing")), remark(faultOf(run)));
    return run.endedAt ? badge("good", say("finished")) : badge("warn", say("running"));
  };
  /** @type {Column[]} */
  const columns = [
    { label: say("time"), show: (run) => twoLines(timeOf(run.startedAt), authorName(run.requestedBy ?? "")) },
    { label: say("state"), show: stateCell },
    { label: say("files"), kind: "wide", show: amountOf },
  ];
  const nameOf = (/** @type {Item} */ run) => formatTime(run.startedAt);
  /** @param {Item} run */
  const actions = (run) => {
    const show = async () => showFiles(nameOf(run), `${amountOf(run)}.`, await call("GET", `${route}/${run.id}`));
    return [{ icon: "eye", label: say("showFiles"), run: () => at.run(show) }];
  };
  return rowsSection(at, route, { label: say("runs"), emptyText: say("noRuns"), columns, nameOf, actions });
}

/** @type {import("./resource_types.js").Resource} */
export const RETENTION = {
  name: "retention",
  say,
  uses: ["targets"],
  nameOf: ({ path }) => path,
  noteOf: ({ match }) => match,
  stateOf: ({ status }) => {
    const reason = faultOf(status?.lastRun);
    return reason ? { tone: "bad", text: say("failing"), reason } : undefined;
  },
  columns: () => [
    {
      label: say("action"),
      kind: "wide",
      show: ({ action, olderThanDays: count }) =>
        twoLines(say(`action_${action}`), action !== "keep" && say("afterDays", { count })),
    },
    { label: say("nextRun"), show: ({ status }) => timeOf(status?.nextRunAt) },
  ],
  settings: (at, rule) => {
    const acts = { isShown: (/** @type {Item} */ { action }) => action !== "keep" };
    const more = { fold: "more", ...acts };
    return [
      { name: "path", isRequired: true, isNarrow: true, isFormOnly: true, fault: "pathFault", ...folderParts(at.site) },
      { ...MATCH, isNarrow: true },
      { name: "action", choices: ["delete", "move", "archive", "keep"], initial: "delete", isNarrow: true },
      { name: "olderThanDays", type: "number", min: 0, isRequired: true, isNarrow: true, ...acts },
      { name: "to", isRequired: true, isShown: ({ action }) => action === "move" },
      { ...storageSetting(at, rule), isShown: ({ action }) => action === "archive" },
      { name: "by", choices: ["modified", "created"], initial: "modified", ...more },
      { name: "at", type: "time", initial: "03:00", isRequired: true, isNarrow: true, ...more },
      { ...timeZoneSetting(rule), isNarrow: true, ...more },
      { name: "removeEmptyDirectories", type: "flag", ...more },
    ];
  },
  warningOf: ({ action, path, match, olderThanDays: count }) => {
    const values = { files: match ?? say("allFiles"), path, age: say("afterDays", { count }) };
    return action === "delete" && say("warningText", values);
  },
  lossOf: (before, { enabled, path, match, action }) => {
    const isNarrowed = path !== before.path || (Boolean(match) && match !== before.match);
    return enabled && (isNarrowed || (before.action === "keep" && action !== "keep")) && say("lossText");
  },
  facts: ({ status }) => [status?.nextRunAt && [say("nextRun"), timeOf(status.nextRunAt)]],
  actions: ({ id, action, path, enabled }, at) => {
    const readPreview = () => call("POST", `${at.routeOf(id)}/preview`);
    const preview = async () => {
      const page = await readPreview();
      const text = say(action === "keep" ? "keptText" : "previewText", { amount: amountOf(page) });
      await showFiles(say("preview"), text, page);
    };
    const run = async () => {
      const amount = amountOf(await readPreview());
      const values = { action: say(`action_${action}`), path: visibleName(path), amount };
      if (!(await confirm(`${say("runNow")}?`, say("runText", values), say("runNow")))) return;
      await call("POST", `${at.routeOf(id)}/run`);
    };
    return [
      { icon: "eye", label: say("preview"), isMain: true, run: preview },
      enabled && action !== "keep" && { icon: "resume", label: say("runNow"), isMain: true, run },
    ];
  },
  sections: (id, at) => (at.site.isOperator ? [] : [runsSection(id, at)]),
};
