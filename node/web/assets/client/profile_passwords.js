// Sections of the profile with the password of the account, and with those for programs.

import { call, session } from "/web/api.js";
import { choose } from "/web/dialogs.js";
import { button } from "/web/dom.js";
import { FieldError, showForm, showValues } from "/web/form_dialog.js";
import { formatTime, visibleName } from "/web/format.js";
import { listOf, run, section } from "./profile_parts.js";
import { changeAccount } from "./sign_on.js";
import { t } from "/web/texts.js";

const APP_PASSWORDS_MAX_COUNT = 10;

/** @typedef {{id: string, name: string, createdAt: number, expiresAt: number | null}} AppPassword */

/** @param {Record<string, string>} values */
async function savePassword({ currentPassword, newPassword, repeated }) {
  const count = session.me.minPasswordLength;
  if ([...newPassword].length < count) throw new FieldError("newPassword", t("ownPasswordHint", { count }));
  if (repeated !== newPassword) throw new FieldError("repeated", t("ownPasswordsDiffer"));
  const body = { currentPassword, password: newPassword };
  await changeAccount("PATCH", "/me", body, { password: currentPassword }).catch((error) => {
    const isWrong = error.field === "currentPassword";
    throw isWrong ? new FieldError("currentPassword", t("wrongOwnPassword")) : error;
  });
}

async function changePassword() {
  const secret = { type: "password", isRequired: true };
  const placeholder = t("ownPasswordLength", { count: session.me.minPasswordLength });
  const isSaved = await showForm(t("changeOwnPassword"), {
    text: t("changeOwnPasswordText"),
    fields: [
      { name: "currentPassword", label: t("ownCurrentPassword"), autocomplete: "current-password", ...secret },
      { name: "newPassword", label: t("ownNewPassword"), placeholder, ...secret },
      { name: "repeated", label: t("ownRepeatedPassword"), ...secret },
    ],
    action: t("changeOwnPassword"),
    save: savePassword,
  });
  return isSaved && t("ownPasswordChanged");
}

/**
 * @param {any} me
 * @param {boolean} canChange
 */
export function passwordSection(me, canChange) {
  if (me.provider) return section("password", t(me.singleSignOn ? "ownPasswordAtProvider" : "ownPasswordInDirectory"), false);
  if (!canChange || !me.hasPassword) return section("password", t("ownPasswordIsManaged"), false);
  return section("password", t("ownPasswordText"), button(null, t("changeOwnPassword"), () => run(changePassword)));
}

/** @param {{name?: string, expiresAt?: number | null}} known */
export function addAppPassword(known = {}) {
  const save = (/** @type {Record<string, any>} */ values) => {
    const { name, expiresAt } = values;
    if (expiresAt !== null && expiresAt <= Date.now()) throw new FieldError("expiresAt", t("appPasswordIsPast"));
    return changeAccount("POST", "/me/passwords", { name, expiresAt }, { draft: { form: "appPassword", values } });
  };
  return run(async () => {
    const created = await showForm(t("addAppPassword"), {
      fields: [
        { name: "name", label: t("name"), value: known.name, hint: t("appPasswordNameHint"), isRequired: true },
        { name: "expiresAt", label: t("appPasswordEnd"), type: "date", value: known.expiresAt },
      ],
      action: t("createAppPassword"),
      save,
    });
    if (!created) return undefined;
    await showValues(t("appPasswordCreated"), t("appPasswordCreatedText"), [
      [t("password"), created.password],
      [t("ownLogin"), session.me.login],
    ]);
    return undefined;
  });
}

/** @param {AppPassword} password */
async function removeAppPassword(password) {
  const name = visibleName(password.name);
  const choice = { label: t("removeOwnNow"), value: true, isDangerous: true };
  if (!(await choose(t("removeOwnTitle", { name }), t("removeOwnText"), [choice]))) return undefined;
  await changeAccount("DELETE", `/me/passwords/${encodeURIComponent(password.id)}`);
  return t("ownRemoved", { name });
}

/** @param {AppPassword} password */
function lifeOf({ createdAt, expiresAt }) {
  const created = t("appPasswordSince", { time: formatTime(createdAt) });
  if (expiresAt === null) return created;
  const key = expiresAt <= Date.now() ? "appPasswordExpired" : "appPasswordUntil";
  return `${created} · ${t(key, { time: formatTime(expiresAt) })}`;
}

export async function appPasswordsSection() {
  /** @type {{items: AppPassword[]}} */
  const { items } = await call("GET", "/me/passwords");
  const rows = items.map((item) => ({
    name: visibleName(item.name),
    detail: lifeOf(item),
    remove: () => run(() => removeAppPassword(item)),
  }));
  const disabled = items.length >= APP_PASSWORDS_MAX_COUNT;
  const add = button("plus", t("addAppPassword"), () => addAppPassword(), { disabled });
  return section("appPasswords", t("appPasswordsText"), add, listOf(rows));
}
