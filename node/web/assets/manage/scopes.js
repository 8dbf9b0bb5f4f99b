// Scopes in words, and the settings that grant them.

import { wordsOf } from "./resource_words.js";

const say = wordsOf("scope", {
  "file.list": ["List files", "Dateien auflisten"],
  "file.listHint": ["See names, sizes and dates.", "Namen, Größen und Daten sehen."],
  "file.read": ["Download files", "Dateien herunterladen"],
  "file.readHint": ["Read their content.", "Ihren Inhalt lesen."],
  "file.create": ["Upload files", "Dateien hochladen"],
  "file.createHint": ["Store files and create folders.", "Dateien speichern und Ordner anlegen."],
  "file.rename": ["Move files", "Dateien verschieben"],
  "file.renameHint": ["Move and rename files and folders.", "Dateien und Ordner verschieben und umbenennen."],
  "file.delete": ["Delete files", "Dateien löschen"],
  "file.deleteHint": ["Delete them, and use the bin.", "Sie löschen und den Papierkorb nutzen."],
  "event.read": ["Follow changes", "Änderungen verfolgen"],
  "event.readHint": ["Read the feed of changed files.", "Den Feed geänderter Dateien lesen."],
  "link.create": ["Sign links", "Links signieren"],
  "link.createHint": ["Create URLs for one upload or download.", "URLs für einen Upload oder Download erzeugen."],
  "share.manage": ["Share links", "Links teilen"],
  "share.manageHint": ["Open files to people without an account.", "Dateien für Menschen ohne Konto freigeben."],
  edge: ["Serve as a front end", "Als Frontend dienen"],
  edgeHint: ["Download single files, and nothing else.", "Einzelne Dateien herunterladen, sonst nichts."],
  "history.read": ["Read the history", "Verlauf lesen"],
  "history.readHint": ["See who has sent or fetched what.", "Sehen, wer was gesendet oder geholt hat."],
  "ftpaccount.list": ["List accounts", "Konten auflisten"],
  "ftpaccount.listHint": ["See their names, folders and usage.", "Ihre Namen, Ordner und Belegung sehen."],
  "ftpaccount.get": ["Open accounts", "Konten ansehen"],
  "ftpaccount.getHint": ["See all settings of an account.", "Alle Einstellungen eines Kontos sehen."],
  "ftpaccount.create": ["Create accounts", "Konten anlegen"],
  "ftpaccount.createHint": ["With at most their own rights.", "Höchstens mit den eigenen Rechten."],
  "ftpaccount.update": ["Change accounts", "Konten ändern"],
  "ftpaccount.updateHint": ["Also set their passwords, and disable them.", "Auch Passwörter setzen und deaktivieren."],
  "ftpaccount.delete": ["Delete accounts", "Konten löschen"],
  "ftpaccount.deleteHint": ["Their files stay.", "Ihre Dateien bleiben."],
  "user.manage": ["Manage API keys", "API-Schlüssel verwalten"],
  "user.manageHint": ["Give programs at most their own rights.", "Programmen höchstens die eigenen Rechte geben."],
  "webhook.manage": ["Manage webhooks", "Webhooks verwalten"],
  "webhook.manageHint": ["Send events to URLs and by mail.", "Ereignisse an URLs und per Mail senden."],
  "target.manage": ["Manage targets", "Ziele verwalten"],
  "target.manageHint": ["Connect object stores and other servers.", "Objektspeicher und andere Server anbinden."],
  "mirror.manage": ["Manage mirrors", "Spiegel verwalten"],
  "mirror.manageHint": ["Copy folders to targets.", "Ordner zu Zielen kopieren."],
  "retention.manage": ["Manage retention", "Aufbewahrung verwalten"],
  "retention.manageHint": ["Delete, move or archive old files.", "Alte Dateien löschen oder auslagern."],
  "flow.manage": ["Manage flows", "Abläufe verwalten"],
  "flow.manageHint": ["Fetch, convert and deliver files.", "Dateien holen, umwandeln und zustellen."],
  "key.manage": ["Manage OpenPGP keys", "OpenPGP-Schlüssel verwalten"],
  "key.manageHint": ["Import and generate keys for flows.", "Schlüssel für Abläufe importieren und erzeugen."],
  "expectation.manage": ["Manage expectations", "Erwartungen verwalten"],
  "expectation.manageHint": ["Report files that are late.", "Verspätete Dateien melden."],
  "brand.manage": ["Set the brand", "Marke festlegen"],
  "brand.manageHint": ["Name and logo on all pages.", "Name und Logo auf allen Seiten."],
});

export const FILE_SCOPES = ["list", "read", "create", "rename", "delete"].map((verb) => `file.${verb}`);
export const PROGRAM_SCOPES = ["event.read", "link.create", "share.manage", "edge"];
export const MANAGEMENT_SCOPES = [
  "history.read",
  ...["list", "get", "create", "update", "delete"].map((verb) => `ftpaccount.${verb}`),
  ..."user webhook target mirror retention flow key expectation brand share".split(" ").map((noun) => `${noun}.manage`),
];

/** @param {string | null | undefined} scopes */
export function splitScopes(scopes) {
  return (scopes ?? "").split(" ").filter(Boolean);
}

/** @param {string} scope */
export function scopeName(scope) {
  return say.has(scope) ? say(scope) : scope;
}

/**
 * Returns the options of a field that grants scopes. Those that are granted stay, also if a later version has added
 * them: a change of another one must not remove them.
 * @param {string[]} offered
 * @param {string[]} granted
 * @param {import("./resource_types.js").Site} site
 */
export function scopeOptions(offered, granted, { canGrant = () => true }) {
  return [...new Set([...offered, ...granted])]
    .filter((scope) => canGrant(scope) || granted.includes(scope))
    .map((scope) => [scope, scopeName(scope), say.has(scope) ? `${say(`${scope}Hint`)} (${scope})` : ""]);
}

/**
 * Returns the setting that makes an account an administrator, or none if the user can grant nothing.
 * @param {import("./resource_types.js").Site} site
 * @param {import("./resource_types.js").Item} [account]
 * @returns {import("./resource_types.js").Setting[]}
 */
export function accountScopesSetting(site, account) {
  const options = scopeOptions(MANAGEMENT_SCOPES, splitScopes(account?.scopes), site);
  if (options.length === 0) return [];
  return [
    {
      name: "scopes",
      type: "flags",
      fold: "scopes",
      options,
      keepsEmpty: true,
      isShown: ({ accessRights }) => accessRights !== "WO" && accessRights !== "none",
      toForm: ({ scopes }) => splitScopes(scopes),
      toApi: (scopes) => scopes.join(" "),
    },
  ];
}
