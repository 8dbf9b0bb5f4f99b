// Description of accounts, and the card with what their holders need to connect.

import { meter } from "/web/dom.js";
import { generatePassword } from "/web/form_controls.js";
import { FieldError, showValues } from "/web/form_dialog.js";
import { formatSize, formatTime, visibleName } from "/web/format.js";
import { timeOf, twoLines } from "/web/table.js";
import { showToast } from "/web/toasts.js";
import { activitySections } from "./account_activity.js";
import { folderParts } from "./folder_control.js";
import { appPasswordsSection, invitationFact, invite, inviteAction, withdrawAction } from "./account_logins.js";
import { optionSettings, roleOf, roleSetting, withRole } from "./account_roles.js";
import { hasVersion } from "./cluster_version.js";
import { DESCRIPTION, LIMITS, PATTERNS, expiryStateOf } from "./common_settings.js";
import { folderRightsSettings, withRootRights } from "./folders.js";
import { wordsOf } from "./resource_words.js";
import { accountScopesSetting } from "./scopes.js";
import { code, confirm } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Collection} Collection */
/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Values} Values */

const say = wordsOf("accounts", {
  text: [
    "People, partners and devices log in with an account: by SFTP, FTP, WebDAV and in the browser.",
    "Menschen, Partner und Geräte melden sich mit einem Konto an: per SFTP, FTP, WebDAV und im Browser.",
  ],
  empty: ["There are no accounts yet.", "Es gibt noch keine Konten."],
  add: ["New account", "Neues Konto"],
  deleteText: ["Its sessions end at once. Its files stay.", "Seine Sitzungen enden sofort. Seine Dateien bleiben."],
  disableText: [
    "Its sessions and transfers end at once. Its files stay.",
    "Seine Sitzungen und Übertragungen enden sofort. Seine Dateien bleiben.",
  ],
  username: ["Name", "Name"],
  usernameFault: [
    "Use up to 128 characters. Only a mail address may contain “@”.",
    "Verwenden Sie bis zu 128 Zeichen. Nur eine Mailadresse darf „@“ enthalten.",
  ],
  usernameTaken: ["Another account has this name.", "Ein anderes Konto hat diesen Namen."],
  chroot: ["Folder", "Ordner"],
  chrootHint: [
    "The account sees only this folder. “/” is everything.",
    "Das Konto sieht nur diesen Ordner. „/“ ist alles.",
  ],
  password: ["Password", "Passwort"],
  passwordFault: [
    "This password is too short for your organisation, too long, or has a control character.",
    "Dieses Passwort ist für Ihre Organisation zu kurz, zu lang oder enthält ein Steuerzeichen.",
  ],
  passwordIsShort: ["Use at least 8 characters.", "Verwenden Sie mindestens 8 Zeichen."],
  needsSecret: [
    "An account needs a password or an SSH key.",
    "Ein Konto braucht ein Passwort oder einen SSH-Schlüssel.",
  ],
  email: ["Mail address", "Mailadresse"],
  emailHint: ["For invitations and forgotten passwords.", "Für Einladungen und vergessene Passwörter."],
  emailFault: ["Enter one address, such as anna@example.com.", "Geben Sie eine Adresse wie anna@example.com ein."],
  awaitInvitation: ["Send an invitation instead", "Stattdessen eine Einladung senden"],
  mustChangePassword: ["Must set a new password at the next login", "Muss beim nächsten Anmelden das Passwort ändern"],
  foldersFault: [
    "Each folder needs its own name and its own directory, within your rights.",
    "Jeder Ordner braucht einen eigenen Namen und ein eigenes Verzeichnis, im Rahmen Ihrer Rechte.",
  ],
  folderCount: ["{count} folder|{count} folders", "{count} Ordner|{count} Ordner"],
  ownRights: ["Single rights", "Einzelne Rechte"],
  lastLogin: ["Last login", "Letzte Anmeldung"],
  strictNames: ["Also for downloads and deletions", "Auch beim Herunterladen und Löschen"],
  loginFold: ["SSH keys and second factor", "SSH-Schlüssel und zweiter Faktor"],
  rsaKey: ["SSH public keys", "Öffentliche SSH-Schlüssel"],
  rsaKeyPlaceholder: ["ssh-ed25519 AAAA…", "ssh-ed25519 AAAA…"],
  rsaKeyHint: ["One a line. With a key, the password is optional.", "Einer pro Zeile. Das Passwort ist dann optional."],
  unseenKeysHint: [
    "You may not see the present keys. What you enter replaces all of them.",
    "Sie dürfen die jetzigen Schlüssel nicht sehen. Ihre Eingabe ersetzt alle.",
  ],
  rsaKeyFault: [
    "Paste up to 10 public keys, as in the file id_ed25519.pub. RSA keys need at least 2,048 bits.",
    "Fügen Sie bis zu 10 öffentliche Schlüssel ein, wie in id_ed25519.pub. RSA braucht mindestens 2.048 Bit.",
  ],
  keyCount: ["{count} key|{count} keys", "{count} Schlüssel|{count} Schlüssel"],
  removePassword: ["Remove the password", "Passwort entfernen"],
  selfService: ["May change its own password and keys", "Darf Passwort und Schlüssel selbst ändern"],
  requireTotp: ["Must use a second factor", "Muss einen zweiten Faktor nutzen"],
  requireTotpHint: [
    "The person sets up an authenticator app at the next login in the browser.",
    "Die Person richtet bei der nächsten Anmeldung im Browser eine Authenticator-App ein.",
  ],
  requireKeyAndPassword: ["SSH needs both a key and the password", "SSH verlangt Schlüssel und Passwort"],
  restrictionsFold: ["End date, protocols and file names", "Enddatum, Protokolle und Dateinamen"],
  expiresAt: ["Valid until", "Gültig bis"],
  expiresAtHint: ["Empty for no end.", "Leer für unbegrenzt."],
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
    "Less secure; for old programs with an RSA key. It works only if the operator allows old SFTP clients.",
    "Weniger sicher; für alte Programme mit RSA-Schlüssel. Wirkt nur, wenn der Betreiber alte SFTP-Clients zulässt.",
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
  stored: ["Stored", "Gespeichert"],
  entryCount: ["{count} item|{count} items", "{count} Eintrag|{count} Einträge"],
  secondFactor: ["Second factor", "Zweiter Faktor"],
  isSetUp: ["Set up", "Eingerichtet"],
  provider: ["Logs in through a provider", "Anmeldung über einen Anbieter"],
  resetTotp: ["Reset the second factor", "Zweiten Faktor zurücksetzen"],
  resetTotpText: [
    "Its authenticator app and recovery codes stop working. Make sure that the right person asks for this.",
    "Authenticator-App und Wiederherstellungscodes gelten nicht mehr. Prüfen Sie, ob die richtige Person fragt.",
  ],
  totpIsReset: ["The second factor is reset.", "Der zweite Faktor ist zurückgesetzt."],
  card: ["Connection details", "Zugangsdaten"],
  cardTitle: ["Connection details of {name}", "Zugangsdaten von {name}"],
  cardText: ["Pass these on to whoever uses the account.", "Geben Sie diese an den Nutzer des Kontos weiter."],
  cardTextOnce: [
    "Pass these on to whoever uses the account. The password is not shown again.",
    "Geben Sie diese an den Nutzer des Kontos weiter. Das Passwort wird nicht noch einmal angezeigt.",
  ],
  login: ["Login", "Anmeldename"],
  host: ["Host", "Host"],
  sftpPort: ["SFTP port", "SFTP-Port"],
  ftpPort: ["FTP port", "FTP-Port"],
  ftpsPort: ["FTPS port (implicit)", "FTPS-Port (implizit)"],
  url: ["Browser", "Browser"],
  webdavUrl: ["WebDAV", "WebDAV"],
  hostKey: ["Host key", "Host-Schlüssel"],
  hostKeyOf: ["Host key ({kind})", "Host-Schlüssel ({kind})"],
});

const PASSWORD_MIN_LENGTH = 8;
const PROTOCOLS = ["sftp", "ftps", "ftp", "webdav", "http"];
/** @type {ReturnType<typeof optionSettings>[number]} */
const TRUST_CLOSE_NOTIFY = { name: "trustCloseNotify", type: "flag", fold: "clients" };

/**
 * Returns the time at which an account expires, in Unix milliseconds.
 * @param {Item} account
 */
function endOf({ expiresAt }) {
  return expiresAt ? Date.parse(expiresAt) : null;
}

/**
 * Shows what the holder of an account needs. The password is known only just after it was set.
 * @param {Item} account
 * @param {Collection} at
 * @param {string} [password]
 */
async function showCard(account, at, password) {
  // A failure must not cost the password.
  const connection = (await Promise.resolve(at.site.connection?.()).catch(() => null)) ?? {};
  /** @type {{fingerprint: string, publicKey: string}[]} */
  const keys = connection.hostKeys ?? [];
  const keyLabel = (/** @type {string} */ publicKey) =>
    keys.length === 1 ? say("hostKey") : say("hostKeyOf", { kind: publicKey.split(" ")[0] });
  const values = [
    [say("login"), account.login],
    [say("password"), password],
    ...["host", "sftpPort", "ftpPort", "ftpsPort"].map((name) => [say(name), connection[name], { isNarrow: true }]),
    ...keys.map(({ fingerprint, publicKey }) => [keyLabel(publicKey), fingerprint]),
    ...["url", "webdavUrl"].map((name) => [say(name), connection[name], { isNarrow: true }]),
  ].filter(([, value]) => value);
  const title = say("cardTitle", { name: visibleName(account.username) });
  return showValues(title, say(password ? "cardTextOnce" : "cardText"), values);
}

/** @param {Item} account */
function usageOf({ usage, maxBytes }) {
  if (!usage) return "–";
  const used = usage.bytes + (usage.uploadBytes ?? 0);
  if (!maxBytes) return twoLines(formatSize(used), say("entryCount", { count: usage.files }));
  return [say("partOf", { part: formatSize(used), whole: formatSize(maxBytes) }), meter(used, maxBytes, say("stored"))];
}

/** @param {Item} account */
function rightsOf({ accessRights, rights, folders, scopes }) {
  const parts = [
    say(rights ? "ownRights" : `accessRights_${accessRights}`),
    folders && say("folderCount", { count: folders.length }),
    scopes && say("administrator"),
  ];
  return parts.filter(Boolean).join(", ");
}

/**
 * Proposes a folder of its own. The name of an account may have characters that would lead to another one.
 * @param {Values} values
 */
function ownFolder({ username, role }) {
  if (roleOf({ role }).chroot) return "/";
  return username ? `/${username.replace(/[/\\]|^\.+$/g, "_")}` : "";
}

/**
 * @param {Item} account
 * @param {Collection} at
 */
async function resetTotp(account, at) {
  if (!(await confirm(`${say("resetTotp")}?`, say("resetTotpText"), say("resetTotp")))) return;
  await at.requests.change(account.id, { resetTotp: true });
  showToast(say("totpIsReset"));
}

/** @type {import("./resource_types.js").Resource} */
export const ACCOUNTS = {
  name: "accounts",
  hasDependents: true,
  say,
  nameOf: ({ username }) => username,
  noteOf: ({ description }) => description,
  stateOf: (account) => expiryStateOf({ ...account, expiresAt: endOf(account) }),
  columns: () => [
    {
      label: say("chroot"),
      kind: "wide",
      show: (account) => twoLines(account.chroot, rightsOf(account)),
      sort: "chroot",
    },
    { label: say("lastLogin"), show: ({ lastLoginAt }) => timeOf(lastLoginAt), sort: "lastLoginAt" },
    { label: say("stored"), show: usageOf },
  ],
  settings: ({ site, clusterVersion }, account) => [
    !account && roleSetting(site),
    { name: "username", isRequired: true, isNarrow: true, isFormOnly: true },
    {
      name: "accessRights",
      choices: ["RW", "RO", "WO"],
      initial: "RW",
      isNarrow: true,
      follow: account ? undefined : (values) => roleOf(values).accessRights,
    },
    {
      name: "chroot",
      isRequired: true,
      fault: "pathFault",
      follow: account ? undefined : ownFolder,
      ...folderParts(site),
    },
    {
      name: "password",
      type: "secret",
      initial: generatePassword(),
      isSecret: true,
      isShown: ({ removePassword, awaitInvitation }) => !removePassword && !awaitInvitation,
    },
    !account && { name: "awaitInvitation", type: "flag" },
    { name: "email" },
    DESCRIPTION,
    ...folderRightsSettings(() => !account?.provider),
    {
      name: "rsaKey",
      type: "lines",
      fold: "login",
      keepsEmpty: true,
      show: (keys) => say("keyCount", { count: keys.trim().split("\n").length }),
      // Without `ftpaccount.get` the account comes from the list, which has no keys.
      ...(account && !("rsaKey" in account) && { isSecret: true, hint: say("unseenKeysHint") }),
    },
    account && { name: "removePassword", type: "flag", fold: "login", isShown: ({ rsaKey }) => rsaKey },
    {
      name: "selfService",
      type: "flag",
      fold: "login",
      follow: account ? undefined : (values) => Boolean(roleOf(values).scopes) || values.awaitInvitation,
    },
    { name: "mustChangePassword", type: "flag", fold: "login" },
    { name: "requireTotp", type: "flag", fold: "login" },
    { name: "requireKeyAndPassword", type: "flag", fold: "login" },
    {
      name: "expiresAt",
      type: "date",
      fold: "restrictions",
      isNarrow: true,
      toForm: endOf,
      toApi: (time) => time && new Date(time).toISOString(),
    },
    { name: "protocols", type: "flags", choices: PROTOCOLS, fold: "restrictions" },
    { name: "allowedNames", ...PATTERNS, fault: "namesFault", fold: "restrictions" },
    { name: "deniedNames", ...PATTERNS, fault: "namesFault", fold: "restrictions" },
    { name: "strictNames", type: "flag", fold: "restrictions" },
    ...optionSettings(clusterVersion, account),
    ...LIMITS,
    { name: "createParents", type: "flag", fold: "clients" },
    { name: "publishUnconfirmed", type: "flag", fold: "clients" },
    ...(hasVersion(clusterVersion, "0.6") ? [TRUST_CLOSE_NOTIFY] : []),
    { name: "convertAscii", type: "flag", fold: "clients" },
    { name: "allowSha1", type: "flag", fold: "clients" },
    ...accountScopesSetting(site, account),
  ],
  prepare: ({ removePassword, ...plain }, values, account, site) => {
    const body = withRole(withRootRights(plain, values), site);
    // The server would otherwise cap the folders, which the form shows unchanged.
    if (body.accessRights && values.folders && account?.folders && !("folders" in body)) body.folders = account.folders;
    if (body.password && [...body.password].length < PASSWORD_MIN_LENGTH) {
      throw new FieldError("password", say("passwordIsShort"));
    }
    return removePassword ? { ...body, password: "" } : body;
  },
  faults: [
    { code: "missing-field", field: "password", setting: "password", text: "needsSecret" },
    { code: "already-exists", setting: "username", text: "usernameTaken" },
  ],
  facts: (account) => [
    [say("login"), code(account.login)],
    account.lastLoginAt && [say("lastLogin"), formatTime(account.lastLoginAt)],
    invitationFact(account),
    account.usage && [say("stored"), usageOf(account)],
    account.hasTotp && [say("secondFactor"), say("isSetUp")],
    account.provider && [say("provider"), say("yes")],
  ],
  actions: (account, at) => {
    const history = at.site.historyHref?.({ account: account.username });
    const canReset = account.hasTotp && at.allows("update");
    const reading = { isMain: true, isReading: true };
    return [
      history && { icon: "history", label: say("history"), ...reading, run: () => location.assign(history) },
      { icon: "link", label: say("card"), ...reading, run: () => showCard(account, at) },
      inviteAction(account, at),
      withdrawAction(account, at),
      canReset && { icon: "key", label: say("resetTotp"), run: () => resetTotp(account, at) },
    ];
  },
  sections: (id, at, current) => [
    ...activitySections(at.site, current),
    ...(at.site.canGrant?.("ftpaccount.get") ? [appPasswordsSection(id, at)] : []),
  ],
  staysInList: true,
  created: async (account, at, { password, awaitInvitation }) => {
    if (awaitInvitation) await at.run(() => invite(account, at));
    return showCard(account, at, password);
  },
  changed: async ({ id }, at, { password }) => password && showCard(await at.requests.get(id), at, password),
};
