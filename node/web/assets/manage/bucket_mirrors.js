// Mirrors that store a folder in a bucket: their form, and what their details add to those of other mirrors.

import { formatNumber, formatSize, visibleName } from "/web/format.js";
import { timeOf } from "/web/table.js";
import { namesOf } from "./bucket_adoption.js";
import { storageSetting } from "./common_settings.js";
import { folderParts } from "./folder_control.js";
import { wordsOf } from "./resource_words.js";

/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Setting} Setting */

const REFRESH_SECONDS = 60;

const say = wordsOf("bucketMirrors", {
  open: ["Store in a bucket", "Im Bucket speichern"],
  add: ["Store this folder in a bucket", "Diesen Ordner in einem Bucket speichern"],
  addText: [
    [
      "Files that are already in the bucket appear in the folder, for everyone who can open it.",
      "The folder's files are sent to the bucket. When the disk fills up, the bucket keeps their only copy.",
      "Deleting, replacing or renaming a file here does the same in the bucket. Turn on its versioning.",
      "Your cloud provider may bill requests and downloads.",
    ].join("\n"),
    [
      "Dateien, die schon im Bucket liegen, erscheinen im Ordner, für alle, die ihn öffnen können.",
      "Die Dateien des Ordners werden zum Bucket gesendet. Füllt sich die Platte, liegt dort ihre einzige Kopie.",
      "Löschen, Ersetzen und Umbenennen wirken auch im Bucket. Schalten Sie seine Versionierung ein.",
      "Ihr Cloud-Anbieter kann Anfragen und Downloads berechnen.",
    ].join("\n"),
  ],
  path: ["Folder", "Ordner"],
  prefix: ["Folder in the bucket", "Ordner im Bucket"],
  prefixPlaceholder: ["The whole bucket", "Der ganze Bucket"],
  hasWriters: ["Other programs also change the bucket", "Auch andere Programme ändern den Bucket"],
  hasWritersHint: [
    "The folder then follows their changes and deletes. Otherwise a missing file counts as damage.",
    "Der Ordner folgt dann ihren Änderungen und Löschungen. Sonst gilt eine fehlende Datei als Schaden.",
  ],
  mode: ["Files are stored", "Dateien liegen"],
  mode_bucket: ["In the bucket", "Im Bucket"],
  mode_mirror: ["On this server, with a copy in the bucket", "Auf diesem Server, mit einer Kopie im Bucket"],
  fetchesBackText: [
    "All files are downloaded from the bucket, and must fit on this server. Later changes there are ignored.",
    "Alle Dateien werden aus dem Bucket geladen und müssen hier Platz haben. Spätere Änderungen dort zählen nicht.",
  ],
  fetchingBack: ["Fetching files back", "Holt Dateien zurück"],
  unsentBytes: ["Not yet in the bucket", "Noch nicht im Bucket"],
  excludedBytes: ["Excluded, only on this server", "Ausgenommen, nur auf diesem Server"],
  cachedBytes: ["Cached on this server", "Hier zwischengespeichert"],
  refreshedAt: ["Last refresh", "Letzter Abgleich"],
  skippedObjects: ["Objects that are not shown", "Nicht angezeigte Objekte"],
  readOnly: ["Read-only", "Schreibgeschützt"],
  lostFiles: ["Lost files", "Verlorene Dateien"],
  lostText: [
    "The only copy of some files is gone from the bucket. Restore it there, or delete those files.",
    "Die einzige Kopie einiger Dateien fehlt im Bucket. Stellen Sie sie wieder her, oder löschen Sie die Dateien.",
  ],
  heldRemovals: ["Missing in the bucket", "Fehlt im Bucket"],
  heldText: [
    "Files such as {path} are gone from the bucket. Restore them there, or confirm their removal here.",
    "Dateien wie {path} fehlen im Bucket. Stellen Sie sie dort wieder her, oder bestätigen Sie ihre Entfernung.",
  ],
  races: ["Simultaneous changes", "Gleichzeitige Änderungen"],
  racesText: [
    "This store cannot keep two writers of one file from overwriting each other.",
    "Dieser Speicher verhindert nicht, dass sich zwei Schreiber einer Datei überschreiben.",
  ],
});

/** @type {Setting} */
const HAS_WRITERS = {
  name: "refreshSeconds",
  type: "flag",
  label: say("hasWriters"),
  hint: say("hasWritersHint"),
  initial: true,
  toForm: ({ refreshSeconds }) => refreshSeconds !== null,
  toApi: (isSet) => (isSet ? REFRESH_SECONDS : null),
};

/**
 * Settings that take the place of the mode of other mirrors.
 * @type {Setting[]}
 */
export const BUCKET_SETTINGS = [
  {
    name: "mode",
    type: "choice",
    label: say("mode"),
    options: ["bucket", "mirror"].map((mode) => [mode, say(`mode_${mode}`)]),
  },
  HAS_WRITERS,
];

/** @type {import("./resource_types.js").Variant} */
export const BUCKET_FORM = {
  say,
  settings: (at) => [
    { name: "path", isRequired: true, isNarrow: true, fault: "pathFault", ...folderParts(at.site) },
    { ...storageSetting(at, undefined, ({ kind }) => ["s3", "azure", "gcs"].includes(kind)), isNarrow: true },
    { name: "prefix", follow: ({ path }) => namesOf(path).join("/") },
    HAS_WRITERS,
  ],
  prepare: (body) => ({ mode: "bucket", refreshSeconds: null, ...body }),
};

export const bucketLossOf = (/** @type {Item} */ after) => after.mode !== "bucket" && say("fetchesBackText");

/** @type {(status: Item) => import("./resource_types.js").State | undefined} */
export function bucketStateOf({ lostFiles, heldRemovals, isFetchingBack }) {
  if (lostFiles > 0) return { tone: "bad", text: say("lostFiles"), reason: say("lostText") };
  if (heldRemovals) {
    const reason = say("heldText", { path: visibleName(heldRemovals.example) });
    return { tone: "bad", text: say("heldRemovals"), reason };
  }
  return isFetchingBack ? { tone: "warn", text: say("fetchingBack") } : undefined;
}

/** @param {Item} [status] */
export function bucketFacts(status) {
  if (status?.unsentBytes === undefined) return [];
  return [
    [say("unsentBytes"), formatSize(status.unsentBytes)],
    [say("cachedBytes"), formatSize(status.cachedBytes)],
    status.excludedBytes > 0 && [say("excludedBytes"), formatSize(status.excludedBytes)],
    status.refreshedAt && [say("refreshedAt"), timeOf(status.refreshedAt)],
    status.skippedObjects > 0 && [say("skippedObjects"), formatNumber(status.skippedObjects)],
    status.heldRemovals && [say("heldRemovals"), say("fileCount", { count: status.heldRemovals.count })],
    status.lostFiles > 0 && [say("lostFiles"), formatNumber(status.lostFiles)],
    status.readOnlyReason && [say("readOnly"), status.readOnlyReason],
    status.ignoresConditions && [say("races"), say("racesText")],
  ];
}
