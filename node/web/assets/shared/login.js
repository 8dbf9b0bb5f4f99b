// Page on which people log in: with secrets and a second factor, or at a provider of single sign-on.

import { button, element, iconButton, setIconButton } from "./dom.js";
import { reasonOf } from "./errors.js";
import { visibleName } from "./format.js";
import { brandMark } from "./icons.js";
import { addTexts, changeLanguage, t } from "./texts.js";

addTexts({
  logInWith: ["Log in with {name}", "Mit {name} anmelden"],
  loginKeysText: [
    "Enter the three keys of an API user. The first start of filegrid has printed such keys.",
    "Geben Sie die drei Schlüssel eines API-Benutzers ein. Der erste Start von filegrid hat solche ausgegeben.",
  ],
  loginOr: ["or", "oder"],
  loginBack: ["Back to the login", "Zurück zur Anmeldung"],
  signOnFailed: ["Single sign-on has failed.", "Single Sign-on ist fehlgeschlagen."],
  codeTitle: ["Enter your code", "Code eingeben"],
  codeText: ["Your authenticator app shows six digits.", "Ihre Authenticator-App zeigt sechs Ziffern."],
  loginCode: ["Code", "Code"],
  recoveryCode: ["Recovery code", "Wiederherstellungscode"],
  recoveryText: [
    "Each of your recovery codes works once. If you have none, your administrator can reset your second factor.",
    "Jeder Wiederherstellungscode gilt einmal. Haben Sie keinen, kann Ihr Administrator den Faktor zurücksetzen.",
  ],
  useRecoveryCode: ["Use a recovery code", "Wiederherstellungscode verwenden"],
  useAppCode: ["Use the app", "App verwenden"],
  wrongCode: ["This code is wrong, or was used already.", "Dieser Code ist falsch oder wurde schon verwendet."],
  forgotPassword: ["Forgot your password?", "Passwort vergessen?"],
  resetText: [
    "Enter your account. If it has a mail address, you get a link for a new password.",
    "Geben Sie Ihr Konto ein. Hat es eine Mailadresse, erhalten Sie einen Link für ein neues Passwort.",
  ],
  sendReset: ["Send the link", "Link senden"],
  resetIsSent: [
    "If the account has a mail address, a link is on its way. It works for an hour.",
    "Hat das Konto eine Mailadresse, ist ein Link unterwegs. Er gilt eine Stunde.",
  ],
  logOutAtProvider: ["Log out at your provider too", "Auch beim Anbieter abmelden"],
  forgotText: [
    "Ask whoever gave you this account to set a new password. Your files stay as they are.",
    "Bitten Sie die Person, von der Sie das Konto haben, um ein neues Passwort. Ihre Dateien bleiben erhalten.",
  ],
});

/** Address that this tab had when it left for a provider. */
const RETURN_KEY = "sign-on address";
const APP_CODE = { name: "code", label: "loginCode", autocomplete: "one-time-code", inputmode: "numeric" };
const RECOVERY_CODE = { name: "code", label: "recoveryCode" };

/**
 * @typedef {object} Field
 * @property {string} name
 * @property {string} label Key of a text.
 * @property {string} [placeholder]
 * @property {string} [autocomplete]
 * @property {string} [inputmode]
 * @property {boolean} [isSecret]
 *
 * @typedef {object} Method Way to log in.
 * @property {Field[]} fields
 * @property {(values: any) => Promise<unknown>} logIn Is called again with `code` if the server asks for one.
 * @property {(username: string) => Promise<unknown>} [requestReset]
 * @property {string} wrongText
 * @property {string} [choiceText]
 * @property {string} [text] Key of a text that replaces that of the page.
 *
 * @typedef {{name: string, href: string}} Provider
 */

/**
 * Returns the providers that a route lists. Passwords work without them, so a failure gives none.
 * @param {string} route
 * @param {string} [query]
 * @returns {Promise<Provider[]>}
 */
export async function readProviders(route, query = "") {
  try {
    /** @type {{items: {id: string, name: string}[]}} */
    const { items } = await (await fetch(route + query)).json();
    return items.map(({ id, name }) => ({ name, href: `${route}/${encodeURIComponent(id)}` }));
  } catch {
    return [];
  }
}

/**
 * Company that all steps of a login show.
 * @type {{name?: string | null, logo?: string | null}}
 */
let brand = {};

/**
 * Reads the brand of the association whose providers the page offers. A failure leaves that of filegrid.
 * @param {string} query
 */
export async function readBrand(query) {
  const response = await fetch(`/apiaccess/brand${query}`).catch(() => null);
  if (response?.ok) brand = await response.json().catch(() => ({}));
}

/** @param {typeof brand} known Brand of the user who is logged in. */
export function useBrand(known) {
  brand = known;
}

export const brandName = () => visibleName(brand.name || "filegrid");

/** Notes the address to which `takeSignOnResult` returns. */
export function rememberAddress() {
  sessionStorage.setItem(RETURN_KEY, location.search + location.hash);
}

/** Replaces the address to which a provider has sent the browser. Returns the text of a failure, or an empty one. */
export function takeSignOnResult() {
  const result = new URLSearchParams(location.hash.slice(1));
  const [address, reason] = [sessionStorage.getItem(RETURN_KEY), result.get("sso-error")];
  sessionStorage.removeItem(RETURN_KEY);
  if (reason === null && !result.has("sso") && !result.has("token")) return "";
  history.replaceState(null, "", location.pathname + (address ?? ""));
  if (reason === null) return "";
  // Anybody can send a link with words of their own.
  if (address === null) return t("signOnFailed");
  return `${t("signOnFailed")} ${reason.replace(/^./, (letter) => letter.toUpperCase()).replace(/\.?$/, ".")}`;
}

/**
 * Returns a field with its label.
 * @param {Field} field
 * @param {string} [value]
 */
function fieldOf({ name, label, autocomplete = "off", isSecret, placeholder, inputmode }, value) {
  const input = element("input", {
    id: name,
    name,
    placeholder,
    autocomplete,
    inputmode,
    type: isSecret ? "password" : "text",
    autocapitalize: "none",
    spellcheck: "false",
    required: true,
    "aria-describedby": "login-error",
    value,
  });
  const show = () => {
    const isHidden = input.type === "password";
    input.type = isHidden ? "text" : "password";
    setIconButton(toggle, "eye", t(isHidden ? "hideSecret" : "showSecret"));
  };
  const toggle = isSecret && iconButton("eye", t("showSecret"), show);
  return element("div", { class: "field" }, element("label", { for: name }, t(label)), input, toggle);
}

/**
 * Returns a form that passes its values to `send`, and shows why that has failed.
 * @param {Field[]} fields
 * @param {Record<string, string>} known Values that are filled in.
 * @param {string} wrongText
 * @param {(values: Record<string, string>) => Promise<unknown>} send
 * @param {string} [action] Key of the text on its button.
 */
export function formOf(fields, known, wrongText, send, action = "logIn") {
  const error = element("p", { class: "field-error", id: "login-error", role: "alert" });
  const submit = element("button", { class: "button main" }, t(action));
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    /** @type {HTMLInputElement[]} */
    const inputs = [...form.querySelectorAll("input:not([type=checkbox])")];
    // A password may begin or end with a space.
    const values = inputs.map(({ name, value }) => [name, /password$/i.test(name) ? value : value.trim()]);
    error.replaceChildren();
    submit.disabled = true;
    try {
      await send(Object.fromEntries(values));
    } catch (/** @type {any} */ failure) {
      submit.disabled = false;
      // The server refuses passwords that were sent without encryption.
      const key = failure.status === 401 ? wrongText : failure.status === 403 && "loginNeedsTls";
      error.replaceChildren(key ? t(key) : reasonOf(failure));
      inputs.at(-1)?.focus();
      inputs.at(-1)?.select();
    }
  };
  const form = element("form", { onsubmit }, fields.map((field) => fieldOf(field, known[field.name])), error, submit);
  return form;
}

/**
 * Returns the place of the buttons of providers, which is hidden while there are none.
 * @param {Promise<Provider[]> | undefined} providers
 */
function providersOf(providers) {
  const root = element("div", { class: "providers", hidden: true });
  providers?.then((all) => {
    const linkOf = (/** @type {Provider} */ { name, href }) =>
      element("a", { class: "button", href, onclick: rememberAddress }, t("logInWith", { name }));
    root.append(...all.map(linkOf), element("p", { class: "soft" }, t("loginOr")));
    root.hidden = all.length === 0;
  });
  return root;
}

/**
 * Shows one step of a login in a page, and puts the focus on the first empty field, or else on the first button.
 * @param {HTMLElement} page
 * @param {string} title
 * @param {unknown[]} parts
 */
export function showStep(page, title, ...parts) {
  const logo = brand.logo ? element("img", { class: "logo", src: brand.logo, alt: "" }) : brandMark();
  page.replaceChildren(
    element("div", { class: "login-card" }, logo, element("h1", {}, title), ...parts),
    element("footer", {}, button("language", t("otherLanguage"), changeLanguage, { class: "link" })),
  );
  const empty = [...page.querySelectorAll("input")].find((input) => !input.value);
  // The first step is not yet a part of the document.
  queueMicrotask(() => (empty ?? page.querySelector("button"))?.focus());
}

/**
 * Returns the page.
 * @param {object} options
 * @param {string} options.title
 * @param {string} options.text Says what to enter. The buttons of providers replace it.
 * @param {string} [options.notice] Says why the page is shown.
 * @param {Method[]} options.methods
 * @param {() => unknown} options.loggedIn
 * @param {string} [options.name] Account that is filled in.
 * @param {Promise<Provider[]>} [options.providers]
 * @param {string} [options.error] Reason why the last login has failed.
 * @param {string} [options.logoutHref] Ends the session at the provider of the user who has just logged out.
 */
export function loginPage({ title, text, notice, methods, loggedIn, name = "", providers, error, logoutHref }) {
  const page = element("main", { class: "login" });
  const soft = (/** @type {string} */ words) => element("p", { class: "soft" }, words);
  /** @type {(key: string, run: () => void) => HTMLElement} */
  const link = (key, run) => button(null, t(key), run, { class: "link" });

  /** @type {(method: Method, values: Record<string, string>, isRecovery: boolean) => void} */
  const askCode = (method, values, isRecovery) => {
    const form = formOf([isRecovery ? RECOVERY_CODE : APP_CODE], {}, "wrongCode", async ({ code }) => {
      // Apps show the digits in two groups.
      await method.logIn({ ...values, code: code.replace(/\s/g, "") });
      loggedIn();
    });
    const other = link(isRecovery ? "useAppCode" : "useRecoveryCode", () => askCode(method, values, !isRecovery));
    const back = link("loginBack", () => askSecrets(method, values.username));
    showStep(page, t("codeTitle"), soft(t(isRecovery ? "recoveryText" : "codeText")), form, other, back);
  };

  /** @type {(method: Method, username: string, alert?: string) => void} */
  const askSecrets = (method, username, alert) => {
    const form = formOf(method.fields, { username }, method.wrongText, async (values) => {
      try {
        await method.logIn(values);
      } catch (/** @type {any} */ failure) {
        if (failure.is?.("code-required")) return askCode(method, values, false);
        throw failure;
      }
      loggedIn();
    });
    const explain = () => {
      const back = link("loginBack", () => askSecrets(method, form.elements.username.value));
      /** @type {(...keys: string[]) => void} */
      const showHelp = (...keys) =>
        showStep(page, t("forgotPassword"), keys.map((key) => element("p", { class: "login-help" }, t(key))), back);
      const { requestReset } = method;
      if (!requestReset) return showHelp("forgotText");
      const send = (/** @type {Record<string, string>} */ values) =>
        requestReset(values.username).then(
          () => showHelp("resetIsSent", "forgotText"),
          (failure) => (failure.status === 409 ? showHelp("forgotText") : Promise.reject(failure)),
        );
      const known = { username: form.elements.username.value };
      const request = formOf(method.fields.slice(0, 1), known, method.wrongText, send, "sendReset");
      const help = element("p", { class: "login-help" }, t("forgotText"));
      return showStep(page, t("forgotPassword"), soft(t("resetText")), request, help, back);
    };
    const others = methods.filter((other) => other !== method);
    showStep(
      page,
      title,
      notice ? soft(notice) : element("p", { class: "soft login-hint" }, method.text ? t(method.text) : text),
      alert ? element("p", { class: "login-alert", role: "alert" }, alert) : null,
      logoutHref && element("a", { class: "link", href: logoutHref, onclick: rememberAddress }, t("logOutAtProvider")),
      method === methods[0] && providersOf(providers),
      form,
      form.elements.password && link("forgotPassword", explain),
      others.map((other) => link(other.choiceText ?? "logIn", () => askSecrets(other, username))),
    );
  };

  askSecrets(methods[0], name, error);
  return page;
}
