// Settings that an account and a role have alike: restrictions, limits and options.

import { hasVersion } from "./cluster_version.js";
import { LIMITS, PATTERNS } from "./common_settings.js";

/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Setting} Setting */

/** Words that a resource with these settings needs, besides `restrictionsFold`. */
export const GRANT_WORDS = {
  foldersFault: [
    "Each folder needs its own name and its own directory, within your rights.",
    "Jeder Ordner braucht einen eigenen Namen und ein eigenes Verzeichnis, im Rahmen Ihrer Rechte.",
  ],
  folderCount: ["{count} folder|{count} folders", "{count} Ordner|{count} Ordner"],
  ownRights: ["Custom rights", "Eigene Rechte"],
  strictNames: ["Also for downloads and deletions", "Auch beim Herunterladen und Löschen"],
  selfService: ["May change its own password and keys", "Darf Passwort und Schlüssel selbst ändern"],
  requireTotp: ["Must use a second factor", "Muss einen zweiten Faktor nutzen"],
  requireTotpHint: [
    "The person sets up an authenticator app at the next login in the browser.",
    "Die Person richtet bei der nächsten Anmeldung im Browser eine Authenticator-App ein.",
  ],
  requireKeyAndPassword: ["SSH needs both a key and the password", "SSH verlangt Schlüssel und Passwort"],
  loginFold: ["SSH keys and second factor", "SSH-Schlüssel und zweiter Faktor"],
  protocols: ["Only these protocols (none for all)", "Nur diese Protokolle (keines für alle)"],
  protocols_ftp: ["FTP without encryption", "FTP ohne Verschlüsselung"],
  protocols_ftps: ["FTPS", "FTPS"],
  protocols_sftp: ["SFTP and SCP", "SFTP und SCP"],
  protocols_webdav: ["WebDAV", "WebDAV"],
  protocols_http: ["Browser and REST", "Browser und REST"],
  allowedNames: ["Only these file names", "Nur diese Dateinamen"],
  allowedNamesHint: ["One pattern a line, such as *.csv.", "Ein Muster pro Zeile, etwa *.csv."],
  deniedNames: ["Never these file names", "Nie diese Dateinamen"],
  namesFault: [
    "Enter up to 64 patterns such as *.csv, without a folder.",
    "Geben Sie bis zu 64 Muster wie *.csv ein, ohne Ordner.",
  ],
  optionsFold: ["Sharing and bin", "Teilen und Papierkorb"],
  noSharing: ["May not share files by link", "Darf keine Dateien per Link teilen"],
  noSharingHint: ["Its existing links are suspended.", "Seine bestehenden Links werden ausgesetzt."],
  noPurging: ["May not remove files from the bin", "Darf nichts aus dem Papierkorb entfernen"],
  clientsFold: ["Devices and old programs", "Geräte und alte Programme"],
  createParents: ["Create missing folders for uploads", "Fehlende Ordner beim Hochladen anlegen"],
  createParentsHint: [
    "For cameras and scanners that upload to a folder without creating it first.",
    "Für Kameras und Scanner, die in einen Ordner hochladen, ohne ihn vorher anzulegen.",
  ],
  convertAscii: ["Convert line ends in FTP text mode", "Zeilenenden im FTP-Textmodus umwandeln"],
  convertAsciiHint: [
    "For programs that transfer text in ASCII mode. Pictures and archives can be damaged in that mode.",
    "Für Programme, die Text im ASCII-Modus übertragen. Bilder und Archive können in diesem Modus Schaden nehmen.",
  ],
  allowSha1: ["Accept SSH logins signed with SHA-1", "SSH-Anmeldungen mit SHA-1-Signatur annehmen"],
  allowSha1Hint: [
    "Less secure; for old programs with an RSA key. It also needs the server's setting sftp_old_clients.",
    "Weniger sicher; für alte Programme mit RSA-Schlüssel. Braucht auch die Einstellung sftp_old_clients.",
  ],
  publishUnconfirmed: ["Accept FTP uploads without confirmation", "FTP-Uploads ohne Bestätigung annehmen"],
  publishUnconfirmedHint: [
    "For devices that hang up right after a file. A cut-off file may then count as complete.",
    "Für Geräte, die nach einer Datei sofort trennen. Eine abgebrochene Datei kann dann als vollständig gelten.",
  ],
  trustCloseNotify: ["Accept FTPS uploads without confirmation", "FTPS-Uploads ohne Bestätigung annehmen"],
  trustCloseNotifyHint: [
    "The same, but only for encrypted uploads that end in order. Some programs also end so when they give up.",
    "Dasselbe, aber nur für verschlüsselte Uploads mit geordnetem Ende. So enden manche Programme auch beim Abbruch.",
  ],
};

const PROTOCOLS = ["sftp", "ftps", "ftp", "webdav", "http"];

/**
 * @param {string} name
 * @param {string} fold
 * @returns {Setting}
 */
function flag(name, fold) {
  return { name, type: "flag", fold };
}

/**
 * Returns the box that turns off what is allowed by default.
 * @param {string} name
 * @param {string} key
 * @returns {Setting}
 */
function prohibition(name, key) {
  return { ...flag(name, "options"), key, toForm: (item) => item[name] === false, toApi: (isOff) => !isOff };
}

/**
 * Returns the settings besides rights, folders and scopes.
 * @param {string} [clusterVersion] Only the form of a new item knows it.
 * @returns {Setting[]}
 */
export function grantSettings(clusterVersion) {
  return [
    ...["selfService", "requireTotp", "requireKeyAndPassword"].map((name) => flag(name, "login")),
    { name: "protocols", type: "flags", choices: PROTOCOLS, fold: "restrictions" },
    { name: "allowedNames", ...PATTERNS, fault: "namesFault", fold: "restrictions" },
    { name: "deniedNames", ...PATTERNS, fault: "namesFault", fold: "restrictions" },
    flag("strictNames", "restrictions"),
    prohibition("allowSharing", "noSharing"),
    prohibition("allowPurging", "noPurging"),
    ...LIMITS,
    flag("createParents", "clients"),
    flag("publishUnconfirmed", "clients"),
    ...(hasVersion(clusterVersion, "0.6") ? [flag("trustCloseNotify", "clients")] : []),
    flag("convertAscii", "clients"),
    flag("allowSha1", "clients"),
  ];
}

/**
 * Returns the rights of an account or role in a few words.
 * @param {Item} item
 * @param {import("./resource_words.js").Words} say
 */
export function rightsText({ accessRights, rights, folders, scopes }, say) {
  const parts = [
    say(rights ? "ownRights" : `accessRights_${accessRights}`),
    folders && say("folderCount", { count: folders.length }),
    scopes && say("administrator"),
  ];
  return parts.filter(Boolean).join(", ");
}
