// Page of the setup address: it creates the administrator, and logs that person in.

import { call, logIn, refreshSession } from "/web/api.js";
import { element } from "/web/dom.js";
import { formOf, showStep } from "/web/login.js";
import { addTexts, t } from "/web/texts.js";

addTexts({
  setUpTitle: ["Welcome to filegrid", "Willkommen bei filegrid"],
  setUpText: ["Create the account of the administrator.", "Legen Sie das Konto des Administrators an."],
  setUpCompany: ["Company", "Unternehmen"],
  setUpName: ["Your account name", "Ihr Kontoname"],
  setUpPassword: ["Password, at least 8 characters", "Passwort, mindestens 8 Zeichen"],
  setUpKeepReplaced: [
    "Keep replaced files in the bin, so that an overwrite can be undone",
    "Ersetzte Dateien im Papierkorb aufbewahren, damit sich Überschreiben rückgängig machen lässt",
  ],
  setUpAction: ["Create and log in", "Anlegen und anmelden"],
  setUpEnded: [
    "This address was used already, or has expired. Log in, or run “filegridctl setup” for a new address.",
    "Diese Adresse wurde schon benutzt oder ist abgelaufen. Melden Sie sich an, oder starten Sie „filegridctl setup“.",
  ],
});

const FIELDS = [
  { name: "company", label: "setUpCompany", autocomplete: "organization" },
  { name: "username", label: "setUpName", autocomplete: "username" },
  { name: "password", label: "setUpPassword", autocomplete: "new-password", isSecret: true },
];

/**
 * Returns the page.
 * @param {string} token
 * @param {() => unknown} loggedIn
 * @param {(options: {error: string}) => void} showLogin
 */
export function firstRunPage(token, loggedIn, showLogin) {
  const keeping = element("input", { type: "checkbox", checked: true });
  const send = async (/** @type {Record<string, string>} */ { company, username, password }) => {
    try {
      const { login } = await call("POST", "/apiaccess/setup", {
        token,
        company,
        username,
        password,
        keepReplaced: keeping.checked,
      });
      await logIn(login, password);
    } catch (/** @type {any} */ error) {
      if (error.status === 410) return showLogin({ error: t("setUpEnded") });
      throw error.status === 400 ? new Error(error.message) : error;
    }
    // The account exists, and the page “Brand” can set the name later.
    await call("POST", "/brands", { name: company }).then(refreshSession, () => {});
    return loggedIn();
  };
  const page = element("main", { class: "login" });
  const form = formOf(FIELDS, {}, "wrongPassword", send, "setUpAction");
  form.querySelector(".field-error")?.before(element("label", { class: "login-flag" }, keeping, t("setUpKeepReplaced")));
  showStep(page, t("setUpTitle"), element("p", { class: "soft login-hint" }, t("setUpText")), form);
  return page;
}
