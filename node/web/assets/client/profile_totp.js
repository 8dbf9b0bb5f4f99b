// Second factor: its section of the profile, and the page for those who must set it up before all else.

import { logOut, refreshSession, session } from "/web/api.js";
import { choose, footer, showDialog } from "/web/dialogs.js";
import { button, element } from "/web/dom.js";
import { reasonOf } from "/web/errors.js";
import { copyText } from "/web/form_dialog.js";
import { showStep } from "/web/login.js";
import { copyable, run, section, styles } from "./profile_parts.js";
import { changeAccount } from "./sign_on.js";
import { t } from "/web/texts.js";

/** @typedef {{secret: string, uri: string, qrCode: string, enrolment: string}} Enrolment */

/** @returns {Promise<Enrolment>} */
function begin() {
  return changeAccount("POST", "/me/totp", {});
}

/**
 * Returns the form that passes the secret to an app, and checks a code of it.
 * @param {Enrolment} begun
 * @param {(submit: HTMLElement) => HTMLElement} endOf Returns the buttons.
 * @param {(recoveryCodes: string[]) => void} confirmed
 */
function enrolmentForm({ secret, uri, qrCode, enrolment }, endOf, confirmed) {
  const error = element("p", { class: "field-error", id: "totp-error", role: "alert" });
  const submit = element("button", { class: "button main" }, t("turnTotpOn"));
  const attributes = { type: "text", inputmode: "numeric", autocomplete: "one-time-code", required: true };
  const input = element("input", { ...attributes, id: "totp-code", autofocus: true, "aria-describedby": error.id });
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    error.replaceChildren();
    submit.disabled = true;
    try {
      confirmed((await changeAccount("POST", "/me/totp/confirm", { code: input.value, enrolment })).recoveryCodes);
    } catch (/** @type {any} */ failure) {
      const key = failure.status === 400 && (failure.field === "code" ? "totpCodeIsWrong" : "totpIsStale");
      error.replaceChildren(key ? t(key) : reasonOf(failure));
      submit.disabled = false;
      input.focus();
      input.select();
    }
  };
  return element(
    "form",
    { class: "enrolment", onsubmit },
    element("p", {}, t("totpScan")),
    // A phone cannot scan its own screen.
    element("a", { href: uri }, element("img", { src: qrCode, alt: t("totpQrCode") })),
    element("p", { class: "hint" }, t("totpType")),
    copyable(t("totpSecret"), secret, secret.replace(/(.{4})(?=.)/g, "$1 ")),
    element("div", { class: "field" }, element("label", { for: input.id }, t("totpCode")), input),
    error,
    endOf(submit),
  );
}

/**
 * Returns the recovery codes with the buttons that save them.
 * @param {string[]} codes
 */
function recoveryCodesOf(codes) {
  const { login, connection } = session.me;
  const text = [`${t("recoveryCodes")}: ${login}, ${connection.host}`, "", ...codes, ""].join("\n");
  const copy = button("copy", t("copyRecoveryCodes"), async () => {
    await copyText(text);
    copy.lastChild.textContent = t("valueCopied");
  });
  const href = `data:text/plain;charset=utf-8,${encodeURIComponent(text)}`;
  const save = button("download", t("saveRecoveryCodes"), () =>
    element("a", { href, download: "filegrid-recovery-codes.txt" }).click(),
  );
  const items = codes.map((code) => element("li", {}, element("code", {}, code)));
  return element("div", { class: "recovery-codes" }, element("ul", {}, items), element("div", {}, copy, save));
}

async function turnOn() {
  const begun = await begin();
  const codes = await showDialog(t("setUpTotp"), "dialog", (/** @type {(codes?: string[]) => void} */ close) => [
    enrolmentForm(begun, (submit) => footer(close, submit), close),
  ]);
  if (!codes) return undefined;
  await showDialog(t("recoveryCodes"), "dialog form-dialog", (/** @type {() => void} */ close) => [
    element("p", {}, t("recoveryCodesText")),
    recoveryCodesOf(codes),
    element("footer", {}, button(null, t("recoveryCodesSaved"), () => close(), { class: "button main" })),
  ]);
  return t("totpIsOn");
}

async function turnOff() {
  const choice = { label: t("turnTotpOff"), value: true, isDangerous: true };
  if (!(await choose(t("turnTotpOffTitle"), t("turnTotpOffText"), [choice]))) return undefined;
  await changeAccount("DELETE", "/me/totp");
  return t("totpIsOff");
}

/**
 * @param {any} me
 * @param {boolean} canChange
 */
export function totpSection({ hasTotp, requireTotp }, canChange) {
  if (!hasTotp) return canChange && section("ownTotp", t("totpText"), button(null, t("setUp"), () => run(turnOn)));
  const off = canChange && !requireTotp && button(null, t("turnTotpOff"), () => run(turnOff));
  const state = element("p", { class: "badge good" }, t(requireTotp ? "totpIsRequired" : "totpIsOn"));
  return section("ownTotp", t("totpOnText"), off, state);
}

/**
 * Returns the page of a user who has no rights until a second factor is confirmed.
 * @param {() => void} enrolled
 * @param {() => void} loggedOut
 */
export function enrolmentPage(enrolled, loggedOut) {
  const page = element("main", { class: "login must-enrol" });
  const soft = (/** @type {string} */ text) => element("p", { class: "soft" }, text);
  const leave = button(null, t("logOut"), () => logOut().then(loggedOut, loggedOut), { class: "link" });
  /** @type {(error: unknown, retry: () => void) => void} */
  const showFailure = (error, retry) => {
    const alert = element("p", { class: "login-alert", role: "alert" }, reasonOf(error));
    showStep(page, t("setUpTotp"), alert, button(null, t("repeatTotp"), retry, { class: "button main" }), leave);
  };
  const finish = () => refreshSession().then(enrolled, (error) => showFailure(error, finish));
  const showCodes = (/** @type {string[]} */ codes) => {
    const done = button(null, t("recoveryCodesSaved"), finish, { class: "button main" });
    showStep(page, t("recoveryCodes"), soft(t("recoveryCodesText")), recoveryCodesOf(codes), done);
  };
  const showSecret = (/** @type {Enrolment} */ begun) => {
    const form = enrolmentForm(begun, (submit) => submit, showCodes);
    showStep(page, t("setUpTotp"), soft(t("mustEnrolText", { name: session.me.name })), form, leave);
  };
  const start = () => styles.then(begin).then(showSecret, (error) => showFailure(error, start));
  document.title = `${t("setUpTotp")} – filegrid`;
  showStep(page, t("setUpTotp"), soft(t("loading")));
  start();
  return page;
}
