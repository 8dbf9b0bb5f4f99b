// Texts of resources. Each description has its own, and falls back on those that all share.

import { addTexts, t } from "/web/texts.js";
import { titleOf } from "./resource_titles.js";

/** @typedef {((key: string, values?: Record<string, any>) => string) & {has: (key: string) => boolean}} Words */

/**
 * Registers texts in the form of `texts.js` under a prefix, and returns the function that finds them without it.
 * @param {string} prefix
 * @param {Record<string, string[]>} texts
 * @param {Words} [fallback]
 * @returns {Words}
 */
function register(prefix, texts, fallback) {
  addTexts(Object.fromEntries(Object.entries(texts).map(([key, text]) => [`${prefix}.${key}`, text])));
  /** @type {(key: string, values?: Record<string, any>) => string} */
  const say = (key, values) => {
    if (Object.hasOwn(texts, key)) return t(`${prefix}.${key}`, values);
    return key === "title" ? titleOf(prefix) : (fallback ?? t)(key, values);
  };
  const has = (/** @type {string} */ key) => Object.hasOwn(texts, key) || Boolean(fallback?.has(key));
  return Object.assign(say, { has });
}

export const common = register("resource", {
  all: ["All", "Alle"],
  yes: ["Yes", "Ja"],
  none: ["None", "Keine"],
  deleteTitle: ["Delete {what}?", "{what} löschen?"],
  never: ["Never", "Nie"],
  choose: ["Choose…", "Auswählen …"],
  unknown: ["Unknown", "Unbekannt"],
  unchanged: ["Unchanged", "Unverändert"],
  edit: ["Edit", "Bearbeiten"],
  save: ["Save", "Speichern"],
  saved: ["Saved.", "Gespeichert."],
  lossTitle: ["Save this change?", "Diese Änderung speichern?"],
  notSaved: ["Nothing was saved.", "Es wurde nichts gespeichert."],
  size: ["Size", "Größe"],
  time: ["Time", "Zeit"],
  kind: ["Kind", "Art"],
  usual: ["Default", "Standard"],
  nextAttempt: ["Next attempt: {time}", "Nächster Versuch: {time}"],
  enable: ["Enable", "Aktivieren"],
  disable: ["Disable", "Deaktivieren"],
  takeOver: ["Continue with my rights", "Mit meinen Rechten fortsetzen"],
  disableTitle: ["Disable {what}?", "{what} deaktivieren?"],
  moreActions: ["More actions", "Weitere Aktionen"],
  backTo: ["Back to {name}", "Zurück zu {name}"],
  history: ["History", "Verlauf"],
  test: ["Test", "Testen"],
  testing: ["Testing…", "Der Test läuft …"],
  testPassed: ["The test has passed.", "Der Test ist bestanden."],
  testFailed: ["The test has failed.", "Der Test ist fehlgeschlagen."],
  preview: ["Preview", "Vorschau"],
  runNow: ["Run now", "Jetzt ausführen"],
  state: ["State", "Zustand"],
  active: ["Active", "Aktiv"],
  disabled: ["Disabled", "Deaktiviert"],
  stopped: ["Stopped", "Angehalten"],
  failing: ["Failing", "Gestört"],
  expired: ["Expired", "Abgelaufen"],
  created: ["Created", "Angelegt"],
  timeBy: ["{time}, by {name}", "{time}, von {name}"],
  managedBy: [
    "The configuration “{name}” manages this. Applying it again undoes changes made here.",
    "Die Konfiguration „{name}“ verwaltet dies. Wird sie erneut angewendet, gehen Änderungen von hier verloren.",
  ],
  root: ["Paths begin at", "Pfade beginnen bei"],
  file: ["File", "Datei"],
  folder: ["Folder", "Ordner"],
  reason: ["Reason", "Grund"],
  result: ["Result", "Ergebnis"],
  since: ["Since", "Seit"],
  nextRun: ["Next run", "Nächster Lauf"],
  lastRun: ["Last run", "Letzter Lauf"],
  fileCount: ["{count} file|{count} files", "{count} Datei|{count} Dateien"],
  attemptCount: ["{count} attempt|{count} attempts", "{count} Versuch|{count} Versuche"],
  partOf: ["{part} of {whole}", "{part} von {whole}"],

  // Folded groups
  moreFold: ["More settings", "Weitere Einstellungen"],
  limitsFold: ["Limits", "Grenzen"],

  // Fields of several resources
  name: ["Name", "Name"],
  nameFault: [
    "Enter a shorter name, without control characters.",
    "Geben Sie einen kürzeren Namen ohne Steuerzeichen ein.",
  ],
  description: ["Description", "Beschreibung"],
  descriptionFault: ["This text is too long.", "Dieser Text ist zu lang."],
  target: ["Target", "Ziel"],
  targetFault: [
    "This target does not exist, or cannot be used for this. Choose another one.",
    "Dieses Ziel gibt es nicht, oder es eignet sich hierfür nicht. Wählen Sie ein anderes.",
  ],
  noTargets: ["Create a target first, under “Targets”.", "Legen Sie zuerst unter „Ziele“ ein Ziel an."],
  match: ["Only files named", "Nur Dateien mit Namen"],
  matchPlaceholder: ["All, or *.csv, *.xml", "Alle, oder *.csv, *.xml"],
  exclude: ["Leave out", "Auslassen"],
  excludePlaceholder: ["Empty: the usual temporary names", "Leer: die üblichen temporären Namen"],
  excludeHint: ["One pattern a line.", "Ein Muster pro Zeile."],
  timeZone: ["Time zone", "Zeitzone"],
  timeZoneFault: ["The server does not know this time zone.", "Der Server kennt diese Zeitzone nicht."],
  maxBytes: ["Space", "Speicherplatz"],
  maxFiles: ["Files and folders", "Dateien und Ordner"],
  maxSessions: ["Sessions at once", "Gleichzeitige Sitzungen"],
  uploadBytesPerSecond: ["Upload speed", "Upload-Tempo"],
  downloadBytesPerSecond: ["Download speed", "Download-Tempo"],
  allowedNetworks: ["Allowed networks", "Erlaubte Netze"],
  allowedNetworksPlaceholder: ["All, or 10.0.0.0/8, …", "Alle, oder 10.0.0.0/8, …"],
  allowedNetworksFault: [
    "Enter up to 64 addresses or networks, such as 192.0.2.7 or 10.0.0.0/8.",
    "Geben Sie bis zu 64 Adressen oder Netze ein, etwa 192.0.2.7 oder 10.0.0.0/8.",
  ],
  theAssociation: ["The organisation", "Die Organisation"],
  foldersFold: ["Folders and custom rights", "Ordner und eigene Rechte"],
  accessRights: ["Rights", "Rechte"],
  accessRights_RW: ["Read and write", "Lesen und schreiben"],
  accessRights_RO: ["Read only", "Nur lesen"],
  accessRights_WO: ["Upload only", "Nur hochladen"],
  scopesFold: ["Administration", "Verwaltung"],
  scopes: ["Within its folder, the account may also", "In seinem Ordner darf das Konto außerdem"],
  scopesFault: ["You can grant only rights that you have.", "Sie können nur Rechte vergeben, die Sie haben."],
  administrator: ["administrator", "Administrator"],
  expiresSoon: ["Expires soon", "Läuft bald ab"],

  // Faults
  pathFault: [
    "Enter a folder such as /orders, without “..”, “*” or “\\”.",
    "Geben Sie einen Ordner wie /bestellungen ein, ohne „..“, „*“ und „\\“.",
  ],
  bucketsOverlap: [
    "This folder, or one above or below it, is already stored in a bucket.",
    "Dieser Ordner, oder einer darüber oder darunter, liegt schon in einem Bucket.",
  ],
  bucketIsNeeded: [
    "Some files are only in the bucket. First let the mirror store them on this server.",
    "Einige Dateien liegen nur im Bucket. Lassen Sie den Spiegel sie zuerst auf diesem Server speichern.",
  ],
  patternFault: [
    "This is no valid pattern. Examples: *.csv, /inbox/**",
    "Das ist kein gültiges Muster. Beispiele: *.csv, /eingang/**",
  ],
  patternIsList: [
    "“{pattern}” is one pattern, not a list. Write alternatives in braces: {example}",
    "„{pattern}“ ist ein Muster, keine Liste. Alternativen stehen in geschweiften Klammern: {example}",
  ],
  patternIsEnding: [
    "“{pattern}” matches only that exact name. For the ending, write *{pattern}",
    "„{pattern}“ passt nur auf genau diesen Namen. Für die Endung schreiben Sie *{pattern}",
  ],
  urlFault: [
    "Enter an address such as https://example.com/path, without a password.",
    "Geben Sie eine Adresse wie https://example.com/pfad ein, ohne Passwort.",
  ],
  valueFault: ["The server does not accept this value.", "Der Server nimmt diesen Wert nicht an."],
  inStep: ["Step {count}: {text}", "Schritt {count}: {text}"],
  missingFault: ["Fill in this field.", "Füllen Sie dieses Feld aus."],
  rangeFault: ["Enter a number from {min} to {max}.", "Geben Sie eine Zahl von {min} bis {max} ein."],
  lacksRights: ["For this you need the right: {names}.", "Dafür brauchen Sie das Recht: {names}."],
  tooMany: ["There are too many of these. Delete one first.", "Davon gibt es zu viele. Löschen Sie zuerst eines."],
});

/**
 * Returns the words of a resource. For its field `x`, the keys `x`, `xHint`, `xPlaceholder` and `xFault` are its label,
 * hint, placeholder and the text for a value that the server refuses; `x_y` is the label of its option `y`.
 * @param {string} resource
 * @param {Record<string, string[]>} texts
 */
export function wordsOf(resource, texts) {
  return register(resource, texts, common);
}
