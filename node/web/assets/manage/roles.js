// Description of roles.

import { call } from "/web/api.js";
import { FieldError } from "/web/form_dialog.js";
import { formatNumber, visibleName } from "/web/format.js";
import { roleName, roleText } from "./account_roles.js";
import { DESCRIPTION } from "./common_settings.js";
import { folderRightsSettings, withRootRights } from "./folders.js";
import { GRANT_WORDS, grantSettings, rightsText } from "./grant_settings.js";
import { wordsOf } from "./resource_words.js";
import { accountScopesSetting } from "./scopes.js";
import { confirm } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Collection} Collection */
/** @typedef {import("./resource_types.js").Item} Item */

const say = wordsOf("roles", {
  ...GRANT_WORDS,
  text: [
    "A role gives many accounts the same rights and limits. A change reaches all of them, except where one differs.",
    "Eine Rolle gibt vielen Konten dieselben Rechte und Grenzen. Eine Änderung gilt für alle, außer wo eines abweicht.",
  ],
  empty: ["There are no roles.", "Es gibt keine Rollen."],
  add: ["New role", "Neue Rolle"],
  deleteText: [
    "That is possible only while no account and no rule has it.",
    "Das geht nur, solange kein Konto und keine Regel sie hat.",
  ],
  nameFault: ["Use up to 64 of a-z, 0-9, - and _.", "Verwenden Sie bis zu 64 Zeichen aus a-z, 0-9, - und _."],
  chroot: ["Folder of a new account", "Ordner eines neuen Kontos"],
  chrootHint: [
    "{name} is the name of the account. Existing accounts keep their folders.",
    "{name} ist der Name des Kontos. Bestehende Konten behalten ihre Ordner.",
  ],
  restrictionsFold: ["Protocols and file names", "Protokolle und Dateinamen"],
  accounts: ["Accounts", "Konten"],
  changeTitle: ["Change {count} account?|Change {count} accounts?", "{count} Konto ändern?|{count} Konten ändern?"],
  changeText: [
    "Unless only limits change, their sessions end. With other rights, their open invitations end too.",
    "Ändern sich nicht nur Grenzen, enden ihre Sitzungen. Mit anderen Rechten enden auch offene Einladungen.",
  ],
  opensText: [
    "The files in {names} stay, and the rights on the root then apply to them, which allow more.",
    "Die Dateien in {names} bleiben, und für sie gelten dann die weiter reichenden Rechte des Hauptordners.",
  ],
  stopsText: ["These jobs would stop: {names}.", "Diese Aufgaben würden anhalten: {names}."],
});

/**
 * Saves a role, after the user has seen how many accounts change with it.
 * @param {Item} body
 * @param {Item | undefined} role
 * @param {Collection} at
 */
async function save(body, role, at) {
  if (!role) return at.requests.create(body);
  /** @type {{accounts: number, items: Item[], openedFolders: string[]}} */
  const { accounts, items, openedFolders } = await call("POST", `${at.routeOf(role.id)}/dependents`, body);
  const names = visibleName(items.map(({ kind, description }) => description || kind).join(", "));
  const opened = visibleName(openedFolders.join(", "));
  const text = [say("changeText"), opened && say("opensText", { names: opened }), names && say("stopsText", { names })].join(" ");
  if ((accounts > 0 || names) && !(await confirm(say("changeTitle", { count: accounts }), text, say("save")))) {
    throw new FieldError("", say("notSaved"));
  }
  return at.requests.change(role.id, body);
}

/** @type {import("./resource_types.js").Resource} */
export const ROLES = {
  name: "roles",
  say,
  hasNoState: true,
  nameOf: ({ name }) => roleName(name),
  noteOf: roleText,
  isPermanent: ({ builtIn }) => builtIn,
  columns: () => [
    { label: say("accessRights"), kind: "wide", show: (role) => rightsText(role, say) },
    { label: say("accounts"), show: ({ accounts }) => formatNumber(accounts) },
  ],
  settings: ({ site }, role) => [
    !role && { name: "name", isRequired: true, isNarrow: true },
    { name: "accessRights", choices: ["RW", "RO", "WO"], initial: "RW", isNarrow: true },
    { name: "chroot", initial: "/home/{name}", fault: "pathFault", hint: say("chrootHint", { name: "{name}" }) },
    DESCRIPTION,
    ...folderRightsSettings(),
    ...grantSettings("0.6").map((setting) => ({ ...setting, initial: setting.name === "selfService" || undefined })),
    ...accountScopesSetting(site, role),
  ],
  prepare: (body, values) => withRootRights(body, values),
  submit: save,
  facts: ({ accounts }) => [[say("accounts"), formatNumber(accounts)]],
};
