// Profile: how programs connect to the account, and the ways into it.

import { connection, refreshSession, session } from "/web/api.js";
import { element } from "/web/dom.js";
import { reasonOf } from "/web/errors.js";
import { connectionSection } from "./profile_connection.js";
import { addKey, keysSection } from "./profile_keys.js";
import { section, styles } from "./profile_parts.js";
import { addAppPassword, appPasswordsSection, passwordSection } from "./profile_passwords.js";
import { totpSection } from "./profile_totp.js";
import { takeDraft } from "./sign_on.js";
import { t } from "/web/texts.js";

/** @type {Record<string, (values: any) => unknown>} */
const FORMS = { key: addKey, appPassword: addAppPassword };

/** @param {any} me */
async function sectionsOf(me) {
  if (me.kind !== "account") {
    const scopes = [...session.scopes].map((scope) => element("li", {}, element("code", {}, scope)));
    const docs = element("a", { class: "button", href: "/docs" }, t("ownApiDocs"));
    const list = element("ul", { class: "own-scopes" }, scopes);
    return [connectionSection(me), section("ownScopes", t("ownScopesText"), docs, list)];
  }
  const canChange = Boolean(me.selfService || me.provider);
  return Promise.all([
    connectionSection(me),
    passwordSection(me, canChange),
    // Single sign-on checks its own factors.
    (me.provider ? !me.singleSignOn : me.hasPassword) && totpSection(me, canChange),
    keysSection(me, canChange),
    canChange && appPasswordsSection(),
  ]);
}

/** @param {HTMLElement} opener */
export function profileView(opener) {
  const error = element("p", { class: "banner bad", role: "alert", hidden: true });
  const content = element("div", { class: "own-sections" });
  /** Number of the latest drawing. An earlier one may finish later. */
  let latest = 0;
  const showError = (/** @type {unknown} */ failure) => {
    error.textContent = reasonOf(failure);
    error.hidden = false;
  };
  const draw = async () => {
    const own = (latest += 1);
    try {
      const [sections] = await Promise.all([sectionsOf(session.me), styles]);
      if (own !== latest) return;
      const focused = document.activeElement?.closest(".own-sections section")?.querySelector("[id$=-action]");
      content.replaceChildren(...sections.filter(Boolean));
      if (focused) document.getElementById(focused.id)?.focus();
      error.hidden = true;
    } catch (failure) {
      if (own === latest) showError(failure);
    }
  };
  const head = element("header", { class: "view-head" }, opener, element("h1", {}, t("profile")));
  return {
    root: element("div", { class: "view own-profile" }, head, element("div", { class: "view-body" }, error, content)),
    async open() {
      connection.addEventListener("refreshed", draw);
      await refreshSession().catch(showError);
      const draft = takeDraft();
      if (draft) FORMS[draft.form]?.(draft.values);
    },
    close() {
      connection.removeEventListener("refreshed", draw);
    },
  };
}
