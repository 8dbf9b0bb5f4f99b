// Description of accounts, and the card with what their holders need to connect.

import { meter } from "/web/dom.js";
import { generatePassword } from "/web/form_controls.js";
import { FieldError, showValues } from "/web/form_dialog.js";
import { formatSize, formatTime, visibleName } from "/web/format.js";
import { timeOf, twoLines } from "/web/table.js";
import { showToast } from "/web/toasts.js";
import { activitySections } from "./account_activity.js";
import { importAction } from "./account_import.js";
import { folderParts } from "./folder_control.js";
import { appPasswordsSection, invitationFact, invite, inviteAction, withdrawAction } from "./account_logins.js";
import { accountRoleSetting, followingRole, roleName, roleOf, withRole } from "./account_roles.js";
import { DESCRIPTION, expiryStateOf } from "./common_settings.js";
import { folderRightsSettings, withRootRights } from "./folders.js";
import { GRANT_WORDS, grantSettings, rightsText } from "./grant_settings.js";
import { wordsOf } from "./resource_words.js";
import { accountScopesSetting } from "./scopes.js";
import { code, confirm } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Collection} Collection */
/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Values} Values */

const say = wordsOf("accounts", {
  ...GRANT_WORDS,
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
  closed: ["Closed", "Geschlossen"],
  closedText: [
    "The person has left the provider or directory, or no rule admits the person.",
    "Die Person ist beim Anbieter oder im Verzeichnis ausgeschieden, oder keine Regel lässt sie zu.",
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
  chrootTaken: [
    "Another account has this folder. Choose another name or folder.",
    "Ein anderes Konto hat diesen Ordner. Wählen Sie einen anderen Namen oder Ordner.",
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
  overrideCount: ["{count} exception|{count} exceptions", "{count} Ausnahme|{count} Ausnahmen"],
  overrides: ["Differs from its role in", "Weicht von der Rolle ab bei"],
  lastLogin: ["Last login", "Letzte Anmeldung"],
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
  restrictionsFold: ["End date, protocols and file names", "Enddatum, Protokolle und Dateinamen"],
  expiresAt: ["Valid until", "Gültig bis"],
  expiresAtHint: ["Empty for no end.", "Leer für unbegrenzt."],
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
function rightsOf(account) {
  const { role, overrides } = account;
  if (!role) return rightsText(account, say);
  return [roleName(role), overrides.length > 0 && say("overrideCount", { count: overrides.length })].filter(Boolean).join(", ");
}

/**
 * Returns the labels of the settings in which an account differs from its role.
 * @param {Item} account
 * @param {Collection} at
 */
function overridesText(account, at) {
  const settings = at.settingsOf(account);
  /** @param {string} field */
  const labelOf = (field) => {
    if (field.startsWith("folders/")) return `${say("folder")} ${field.slice("folders/".length)}`;
    const key = settings.find(({ name }) => name === field)?.key ?? field;
    return field === "scopes" ? say("scopesFold") : say(key);
  };
  return account.overrides.map(labelOf).join(", ");
}

/**
 * Proposes the folder of the role, or one of its own. The name may have characters that would lead to another one.
 * @param {Collection} at
 * @param {Values} values
 */
function ownFolder(at, values) {
  const pattern = roleOf(at, values).chroot ?? "/{name}";
  const name = values.username.replace(/[/\\]|^\.+$/g, "_");
  return name || !pattern.includes("{name}") ? pattern.replaceAll("{name}", () => name) : "";
}

/**
 * @param {Collection} at
 * @param {Item} [account]
 * @returns {(import("./resource_types.js").Setting | false | undefined)[]}
 */
function settingsOf(at, account) {
  const { site, clusterVersion } = at;
  /** @param {import("./resource_types.js").Setting} setting */
  const fromRole = (setting) => (account || setting.name === "folders" ? setting : followingRole(at, setting));
  return [
    at.related.roles && !account?.provider && accountRoleSetting(at, account),
    { name: "username", isRequired: true, isNarrow: true, isFormOnly: true },
    fromRole({ name: "accessRights", choices: ["RW", "RO", "WO"], initial: "RW", isNarrow: true }),
    {
      name: "chroot",
      isRequired: true,
      fault: "pathFault",
      follow: account ? undefined : (values) => ownFolder(at, values),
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
    ...folderRightsSettings(() => !account?.provider).map(fromRole),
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
    { name: "mustChangePassword", type: "flag", fold: "login" },
    {
      name: "expiresAt",
      type: "date",
      fold: "restrictions",
      isNarrow: true,
      toForm: endOf,
      toApi: (time) => time && new Date(time).toISOString(),
    },
    ...[...grantSettings(clusterVersion), ...accountScopesSetting(site, account)].map(fromRole),
  ];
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
  uses: ["roles"],
  hasStableRelated: true,
  importer: importAction,
  say,
  nameOf: ({ username }) => username,
  noteOf: ({ description }) => description,
  stateOf: (account) =>
    account.closedByProvider
      ? { tone: "idle", text: say("closed"), reason: say("closedText") }
      : expiryStateOf({ ...account, expiresAt: endOf(account) }),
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
  settings: settingsOf,
  prepare: ({ removePassword, ...plain }, values, account, _, at) => {
    const role = account ? {} : roleOf(at, values);
    const body = withRole(withRootRights(plain, values), values, role);
    // The server checks that a folder which the role proposes belongs to no other account.
    if (role.chroot?.replaceAll("{name}", () => values.username) === values.chroot) delete body.chroot;
    // The server would otherwise cap the folders, which the form shows unchanged.
    if (body.accessRights && values.folders && account?.folders && !("folders" in body)) body.folders = account.folders;
    if (body.password && [...body.password].length < PASSWORD_MIN_LENGTH) {
      throw new FieldError("password", say("passwordIsShort"));
    }
    return removePassword ? { ...body, password: "" } : body;
  },
  faults: [
    { code: "missing-field", field: "password", setting: "password", text: "needsSecret" },
    { code: "conflict", field: "chroot", setting: "chroot", text: "chrootTaken" },
    { code: "already-exists", setting: "username", text: "usernameTaken" },
  ],
  facts: (account, at) => [
    [say("login"), code(account.login)],
    account.overrides?.length > 0 && [say("overrides"), overridesText(account, at)],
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
