// Description of mirrors, with the files that their targets lack.

import { call } from "/web/api.js";
import { FieldError } from "/web/form_dialog.js";
import { formatDuration, formatNumber, formatSize, visibleName } from "/web/format.js";
import { Table, timeOf, twoLines } from "/web/table.js";
import { showToast } from "/web/toasts.js";
import { confirmAdoption, namesOf, overlap } from "./bucket_adoption.js";
import { BUCKET_FORM, BUCKET_SETTINGS, bucketFacts, bucketLossOf, bucketStateOf } from "./bucket_mirrors.js";
import { EXCLUDE, MATCH, relatedName, storageSetting } from "./common_settings.js";
import { folderParts } from "./folder_control.js";
import { wordsOf } from "./resource_words.js";
import { confirm, rowsSection, section } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Collection} Collection */
/** @typedef {import("./resource_types.js").Column} Column */
/** @typedef {import("./resource_types.js").Item} Item */

const say = wordsOf("mirrors", {
  text: [
    "A mirror copies a folder to a target, and then each change within seconds.",
    "Ein Spiegel kopiert einen Ordner zu einem Ziel, und danach jede Änderung binnen Sekunden.",
  ],
  empty: ["There are no mirrors yet.", "Es gibt noch keine Spiegel."],
  add: ["New mirror", "Neuer Spiegel"],
  deleteText: [
    "New files are no longer copied. The copies at the target stay.",
    "Neue Dateien werden nicht mehr kopiert. Die Kopien am Ziel bleiben.",
  ],
  path: ["Folder", "Ordner"],
  prefix: ["Folder at the target", "Ordner am Ziel"],
  prefixHint: [
    "Give each mirror its own. Files of the same name there are replaced.",
    "Geben Sie jedem Spiegel einen eigenen. Gleichnamige Dateien dort werden ersetzt.",
  ],
  mode: ["When a file is deleted here", "Wird eine Datei hier gelöscht"],
  mode_copy: ["Keep its copy", "Kopie behalten"],
  mode_mirror: ["Delete its copy too", "Auch die Kopie löschen"],
  dropsKeptText: [
    "The copies of files that were deleted here earlier are deleted at the target. They may be the last ones.",
    "Die Kopien früher gelöschter Dateien werden am Ziel gelöscht. Es können die letzten sein.",
  ],
  dropsUncoveredText: [
    "The copies of files that the mirror no longer covers are deleted at the target.",
    "Die Kopien von Dateien, die der Spiegel nicht mehr erfasst, werden am Ziel gelöscht.",
  ],
  replacesCopiesText: [
    "Files of the new folder replace the copies of the same name at the target.",
    "Dateien des neuen Ordners ersetzen gleichnamige Kopien am Ziel.",
  ],
  overlapText: [
    "One mirror would copy files that another stores in a bucket. It downloads all of them, which a cloud may bill.",
    "Ein Spiegel würde Dateien kopieren, die ein anderer im Bucket speichert. Er lädt alle herunter, was kosten kann.",
  ],
  targetIsTaken: [
    "The mirror of {path} uses this whole target. Choose another target, or first give that mirror a folder there.",
    "Der Spiegel von {path} belegt das ganze Ziel. Wählen Sie ein anderes, oder geben Sie ihm dort erst einen Ordner.",
  ],
  prefixIsTaken: [
    "The mirror of {path} uses “{prefix}”. Choose a folder that is neither inside nor above it.",
    "Der Spiegel von {path} belegt „{prefix}“. Wählen Sie einen Ordner, der weder darin noch darüber liegt.",
  ],
  current: ["Up to date", "Aktuell"],
  copying: ["Copying", "Kopiert"],
  lag: ["{time} behind", "{time} im Rückstand"],
  needsDecision: ["Needs a decision", "Entscheidung nötig"],
  heldText: [
    "Many files were deleted, so their copies wait for your confirmation.",
    "Viele Dateien wurden gelöscht, daher warten ihre Kopien auf Ihre Bestätigung.",
  ],
  conflictText: [
    "{count} file at the target is newer or foreign.|{count} files at the target are newer or foreign.",
    "{count} Datei am Ziel ist neuer oder fremd.|{count} Dateien am Ziel sind neuer oder fremd.",
  ],
  copied: ["Copied", "Kopiert"],
  missing: ["Not yet copied", "Noch nicht kopiert"],
  nothingMissing: ["No file is waiting.", "Keine Datei wartet."],
  waits: ["Waits for its turn", "Wartet"],
  verifiedAt: ["Last verified", "Zuletzt geprüft"],
  failingSince: ["Fails since", "Gestört seit"],
  foreignObjects: ["Other files at the target", "Andere Dateien am Ziel"],
  conflicts: ["Conflicts", "Konflikte"],
  verify: ["Verify all copies", "Alle Kopien prüfen"],
  started: ["The mirror has begun with that.", "Der Spiegel hat damit begonnen."],
  confirm: ["Delete the copies", "Kopien löschen"],
  confirmText: [
    "The copies of the deleted files are deleted at the target. They may be the last ones.",
    "Die Kopien der gelöschten Dateien werden am Ziel gelöscht. Es können die letzten sein.",
  ],
  refresh: ["Refresh", "Abgleichen"],
  remove: ["Confirm the removal", "Entfernung bestätigen"],
  removeText: [
    "The files that the bucket lacks are removed here too. Any waiting deletes are made in the bucket.",
    "Die im Bucket fehlenden Dateien werden auch hier entfernt. Wartende Löschungen werden im Bucket ausgeführt.",
  ],
  recover: ["Keep the target's files", "Dateien des Ziels behalten"],
  recoverText: [
    "The newer files of the target replace those here.",
    "Die neueren Dateien des Ziels ersetzen die hiesigen.",
  ],
  overwrite: ["Keep this server's files", "Dateien dieses Servers behalten"],
  overwriteText: [
    "All files of conflicts are replaced or deleted at the target, for good.",
    "Alle Dateien mit Konflikt werden am Ziel endgültig ersetzt oder gelöscht.",
  ],
});

const copiedOf = (/** @type {Item} */ { status }) =>
  status ? twoLines(formatSize(status.bytes), say("fileCount", { count: status.objects })) : "–";

/** @type {Column[]} */
const COLUMNS = [
  { label: say("file"), kind: "wide", show: ({ path }) => twoLines(path) },
  { label: say("reason"), kind: "wide", show: ({ reason }) => twoLines(reason ?? say("waits")) },
];

/** @type {NonNullable<import("./resource_types.js").Resource["sections"]>} */
function sections(id, at, current) {
  const keyOf = (/** @type {Item} */ { path }) => path;
  const columns = [...COLUMNS, { label: say("since"), show: (/** @type {Item} */ { since }) => timeOf(since) }];
  const missing = { label: say("missing"), emptyText: say("nothingMissing"), columns, keyOf };
  if (at.site.isOperator) {
    const read = async () => ({ items: current()?.missingObjects ?? [] });
    return [section(missing.label, new Table({ ...missing, read }))];
  }
  const options = { label: say("conflicts"), emptyText: "", columns: COLUMNS, keyOf };
  const conflicts = rowsSection(at, `${at.routeOf(id)}/conflicts`, options);
  const refresh = () => {
    conflicts.root.hidden = !current()?.status?.conflicts;
    return conflicts.root.hidden || conflicts.refresh?.();
  };
  return [{ root: conflicts.root, refresh }, rowsSection(at, `${at.routeOf(id)}/missing`, missing)];
}

/** @type {(before: Item, after: Item) => string | false} */
function lossOf(before, after) {
  if (before.mode === "bucket") return bucketLossOf(after);
  const differs = (/** @type {string} */ name) => JSON.stringify(before[name]) !== JSON.stringify(after[name]);
  const prefixOf = (/** @type {Item} */ { prefix }) => (prefix ?? "").replace(/^\/+|\/+$/g, "");
  // At another place the mirror begins anew, and the old copies stay.
  if (differs("target") || prefixOf(before) !== prefixOf(after)) return false;
  if (after.mode === "copy") return differs("path") && say("replacesCopiesText");
  const isNarrowed = differs("path") || (differs("match") && after.match) || differs("exclude");
  return [differs("mode") && say("dropsKeptText"), isNarrowed && say("dropsUncoveredText")].filter(Boolean).join(" ");
}

/**
 * Returns advice for a refused prefix if the user sees the mirror that overlaps it, or else the error.
 * @param {any} error
 * @param {Item} wanted
 * @param {Collection} at
 */
async function adviceFor(error, { id, target, prefix }, at) {
  if (error.code !== "invalid-field" || error.field !== "prefix") return error;
  const { items } = await at.requests.list(1).catch(() => ({ items: /** @type {Item[]} */ ([]) }));
  const names = namesOf(prefix ?? "");
  const other = items.find((one) => one.id !== id && one.target === target && overlap(namesOf(one.prefix), names));
  if (!other) return error;
  const key = namesOf(other.prefix).length === 0 ? "targetIsTaken" : "prefixIsTaken";
  return new FieldError("prefix", visibleName(say(key, other)));
}

/** @type {NonNullable<import("./resource_types.js").Resource["submit"]>} */
async function submit(body, mirror, at) {
  try {
    const isNewBucket = !mirror && body.mode === "bucket";
    if (isNewBucket && !(await confirmAdoption(body, at))) throw new FieldError("", say("notSaved"));
    return await save(body, mirror, at);
  } catch (error) {
    throw await adviceFor(error, { ...mirror, ...body }, at);
  }
}

/** @type {(body: Item, mirror: Item | undefined, at: Collection) => Promise<any>} */
async function save(body, mirror, at) {
  const [method, route] = mirror ? ["PATCH", at.routeOf(mirror.id)] : ["POST", at.site.route];
  return call(method, route, body).catch(async (error) => {
    if (error.code !== "confirmation-required" || error.field !== "path") throw error;
    if (!(await confirm(say("lossTitle"), say("overlapText"), say("save")))) throw new FieldError("", say("notSaved"));
    return call(method, `${route}?confirm=true`, body);
  });
}

/** @type {import("./resource_types.js").Resource} */
export const MIRRORS = {
  name: "mirrors",
  say,
  uses: ["targets"],
  variant: BUCKET_FORM,
  nameOf: ({ path }) => path,
  noteOf: ({ target, prefix, mode }, at) =>
    `${mode === "bucket" ? "↔" : "→"} ${relatedName(at, "targets", target)}${prefix && `: ${prefix}`}`,
  stateOf: ({ status }) => {
    if (!status) return { tone: "idle", text: say("unknown") };
    if (status.lastError) return { tone: "bad", text: say("failing"), reason: status.lastError };
    const reason = status.conflicts > 0 ? say("conflictText", { count: status.conflicts }) : say("heldText");
    if (status.conflicts > 0 || status.heldDeletes) return { tone: "bad", text: say("needsDecision"), reason };
    const ofBucket = bucketStateOf(status);
    if (ofBucket) return ofBucket;
    if (status.isCurrent) return { tone: "good", text: say("current") };
    const lag = status.lagSeconds > 0 ? say("lag", { time: formatDuration(status.lagSeconds) }) : null;
    return { tone: "warn", text: say("copying"), reason: lag };
  },
  columns: () => [{ label: say("copied"), show: copiedOf }],
  settings: (at, mirror) => [
    {
      name: "path",
      initial: "/",
      isRequired: true,
      isNarrow: true,
      isFormOnly: true,
      fault: "pathFault",
      ...folderParts(at.site),
    },
    { ...storageSetting(at, mirror), isNarrow: true },
    { name: "prefix", ...(mirror?.mode === "bucket" && { hint: undefined }) },
    ...(mirror?.mode === "bucket" ? BUCKET_SETTINGS : [{ name: "mode", choices: ["copy", "mirror"], initial: "copy" }]),
    { ...MATCH, fold: "more" },
    EXCLUDE,
  ],
  lossOf,
  submit,
  faults: [
    { code: "mirror-overlap", field: "path", setting: "path", text: "bucketsOverlap" },
    { code: "bucket-needed", text: "bucketIsNeeded" },
  ],
  facts: ({ status, mode }) => [
    status && [say(mode === "bucket" ? "size" : "copied"), copiedOf({ status })],
    ...bucketFacts(status),
    status?.failingSince && [say("failingSince"), timeOf(status.failingSince)],
    status?.verifiedAt && [say("verifiedAt"), timeOf(status.verifiedAt)],
    status?.foreignObjects > 0 && [say("foreignObjects"), formatNumber(status.foreignObjects)],
  ],
  actions: ({ id, status, enabled, mode }, at) => {
    /** @type {(verb: string, icon: string, route?: string) => import("./resource_types.js").Action} */
    const action = (verb, icon, route = verb) => {
      const run = async () => {
        if (say.has(`${verb}Text`) && !(await confirm(`${say(verb)}?`, say(`${verb}Text`), say(verb)))) return;
        await call("POST", `${at.routeOf(id)}/${route}`);
        showToast(say("started"));
      };
      return { icon, label: say(verb), run };
    };
    const confirmation = status?.heldRemovals ? "remove" : status?.heldDeletes && "confirm";
    return [
      confirmation && { ...action(confirmation, "bin", "confirm"), isMain: true },
      enabled && mode === "bucket" && { ...action("refresh", "restore"), isMain: true },
      ...(status?.conflicts > 0 ? [action("recover", "download"), action("overwrite", "upload")] : []),
      enabled && action("verify", "check"),
    ];
  },
  sections,
};
