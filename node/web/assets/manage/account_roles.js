// The role in the form of an account. The server knows the roles, and stores which fields differ from one.

import { session } from "/web/api.js";
import { hasVersion } from "./cluster_version.js";
import { valueOf } from "./resource_settings.js";
import { wordsOf } from "./resource_words.js";
import { splitScopes } from "./scopes.js";

/** @typedef {import("./resource_types.js").Collection} Collection */
/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Setting} Setting */

const say = wordsOf("role", {
  role: ["Role", "Rolle"],
  none: ["No role", "Keine Rolle"],
  changeHint: [
    "Another role replaces the rights, the folders and the administration rights.",
    "Eine andere Rolle ersetzt die Rechte, die Ordner und die Verwaltungsrechte.",
  ],
  name_partner: ["Partner", "Partner"],
  name_colleague: ["Colleague", "Kollege"],
  name_auditor: ["Auditor", "Prüfer"],
  name_administrator: ["Administrator", "Administrator"],
  name_device: ["Device", "Gerät"],
  text_partner: ["sends to “in”, fetches from “out”", "sendet nach „in“, holt aus „out“"],
  text_colleague: ["works in a folder of their own", "arbeitet in einem eigenen Ordner"],
  text_auditor: ["reads all files and the history", "liest alle Dateien und den Verlauf"],
  text_administrator: ["manages everything", "verwaltet alles"],
  text_device: ["only uploads, like a camera or scanner", "lädt nur hoch, wie eine Kamera oder ein Scanner"],
});

/**
 * Returns the name of a role for people.
 * @param {string} name
 */
export function roleName(name) {
  return say.has(`name_${name}`) ? say(`name_${name}`) : name;
}

/**
 * Returns what a role is for, or an empty text.
 * @param {Item} role
 * @returns {string}
 */
export function roleText({ name, description }) {
  return description || (say.has(`text_${name}`) ? say(`text_${name}`) : "");
}

/**
 * Returns the role that the values of a form name, in any letter case; an empty object for none.
 * @param {Collection} at
 * @param {Item} values
 * @returns {Item}
 */
export function roleOf(at, { role }) {
  return at.related.roles?.find(({ name }) => name.toLowerCase() === role?.toLowerCase()) ?? {};
}

/**
 * Returns the choice of a role among those whose scopes the user can grant.
 * @param {Collection} at
 * @param {Item} [item] Account or rule, whose role stays in the list.
 * @returns {Setting}
 */
export function roleSetting(at, item) {
  const { canGrant = () => true } = at.site;
  // An administrator with fewer scopes passes on those that it has.
  const needed = (/** @type {Item} */ { name, scopes }) =>
    name === "administrator" ? ["ftpaccount.update"] : splitScopes(scopes);
  const offered = (at.related.roles ?? []).filter((role) => role.name === item?.role || needed(role).every(canGrant));
  const options = offered.map((role) => [role.name, [roleName(role.name), roleText(role)].filter(Boolean).join(": ")]);
  return {
    name: "role",
    label: say("role"),
    type: "choice",
    options: [...options, [null, say("none")]],
    toForm: ({ role }) => role ?? null,
    show: roleName,
  };
}

/**
 * Works like `roleSetting` for an account.
 * @param {Collection} at
 * @param {Item} [account]
 * @returns {Setting}
 */
export function accountRoleSetting(at, account) {
  return { ...roleSetting(at, account), initial: "colleague", hint: account && say("changeHint") };
}

/**
 * Lets a setting of a new account show the value of the chosen role, until the user enters another one.
 * @param {Collection} at
 * @param {Setting} setting
 * @returns {Setting}
 */
export function followingRole(at, setting) {
  const { name } = setting;
  if (name !== "allowSharing" && name !== "allowPurging") {
    return { ...setting, follow: (values) => valueOf(setting, roleOf(at, values)) ?? setting.initial };
  }
  // These would end the rollback of an older cluster. The user's own prohibitions pass on in any case.
  const isKnown = hasVersion(at.clusterVersion, "0.5");
  return { ...setting, follow: (values) => (isKnown && roleOf(at, values)[name] === false) || session.me?.[name] === false };
}

/**
 * Completes the body of a new account. A field that it lacks would follow the role, so an emptied one becomes null.
 * @param {Item} body
 * @param {Item} values
 * @param {Item} role
 * @returns {Item}
 */
export function withRole(body, values, role) {
  const isEmptied = (/** @type {string} */ name) => name in role && name in values && !(name in body);
  const emptied = Object.keys(role).filter((name) => isEmptied(name) && !["description", "folders"].includes(name));
  return { ...Object.fromEntries(emptied.map((name) => [name, name === "scopes" ? "" : null])), ...body };
}
