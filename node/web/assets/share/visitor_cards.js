// Frame of the page, with the sender above one card, and the cards that show no files.

import { button, element } from "/web/dom.js";
import { visibleName } from "/web/format.js";
import { icon } from "/web/icons.js";
import { explainEnding } from "/web/share_endings.js";
import { changeLanguage, t } from "/web/texts.js";
import { asRequestError, post, read } from "./visitor_requests.js";

/** @typedef {{name: string | null, logo: string | null}} Brand */

const sender = element("div", { class: "sender", hidden: true });
const place = element("div", { class: "place" });
const switcher = button("language", t("otherLanguage"), changeLanguage, { class: "link" });
document.getElementById("app")?.append(sender, place, switcher);

/** @param {Brand | undefined} brand */
export function showSender(brand) {
  const { name, logo } = brand ?? {};
  const picture = logo ? [element("img", { class: "logo", src: logo, alt: "" })] : [];
  sender.replaceChildren(...picture, element("span", {}, visibleName(name ?? "")));
  sender.hidden = !name && !logo;
}

/**
 * Shows a card in place of the present one, and moves the focus to its heading for screen readers.
 * @param {HTMLElement} card
 */
export function showCard(card) {
  place.replaceChildren(card);
  const heading = card.querySelector("h1");
  if (!heading) return;
  document.title = [heading.textContent, sender.textContent].filter(Boolean).join(" – ");
  heading.tabIndex = -1;
  heading.focus({ preventScroll: true });
}

/**
 * Returns an icon in a circle.
 * @param {string} name
 */
export function sign(name) {
  return element("span", { class: "sign", "data-icon": name }, icon(name));
}

/**
 * @param {string} iconName
 * @param {string} title
 * @param {string} text
 * @param {HTMLElement[]} more
 */
function messageCard(iconName, title, text, ...more) {
  const parts = [sign(iconName), element("h1", {}, title), element("p", { class: "soft" }, text)];
  return element("section", { class: "card message" }, parts, more);
}

/**
 * Returns true if an error of `/info` means that the link does not work.
 * @param {{status: number}} error
 */
export function isEnd({ status }) {
  return status === 404 || status === 410;
}

/**
 * Returns the reason why the link does not work, and what to do.
 * @param {{code?: string}} error
 */
export function endTextOf({ code }) {
  return [explainEnding(code), t("goneText")].filter(Boolean).join(" ");
}

/**
 * Shows why the facts of the link cannot be read.
 * @param {import("./visitor_requests.js").RequestError} error
 * @param {() => void} retry
 */
export function showFailure(error, retry) {
  const again = button(null, t("tryAgain"), retry, { class: "button main" });
  if (isEnd(error)) showCard(messageCard("warning", t("gone"), endTextOf(error)));
  else showCard(messageCard("offline", t("failed"), t("failedText"), again));
}

/**
 * Sends a password. Returns why the link stays locked, or null.
 * @param {string} password
 */
async function unlock(password) {
  try {
    await post("/password", { password });
    return (await read("/info")).needsPassword ? t("needsCookies") : null;
  } catch (error) {
    const failure = asRequestError(error);
    // The next request shows that the link has ended.
    if (isEnd(failure)) return null;
    if (failure.status === 429) return t("tooManyTries", { count: Math.max(1, failure.retryAfterS) });
    if (failure.status === 403) return t("tlsNeeded");
    return t([400, 401, 413].includes(failure.status) ? "wrongPassword" : "failedText");
  }
}

/** @type {Promise<void> | null} */
let question = null;

/** Asks for the password until it is right, and then shows the present card again. Callers share one question. */
function askPassword() {
  question ??= new Promise((resolve) => {
    const before = place.querySelector(".shared");
    const error = element("p", { class: "field-error", id: "password-error", role: "alert" });
    const input = element("input", {
      id: "password",
      type: "password",
      autocomplete: "current-password",
      required: true,
      "aria-describedby": "password-error",
    });
    /** @param {Event} event */
    const onsubmit = async (event) => {
      event.preventDefault();
      error.replaceChildren();
      const reason = await unlock(input.value);
      if (reason) {
        error.replaceChildren(reason);
        return input.select();
      }
      question = null;
      if (before) showCard(before);
      resolve();
    };
    const label = element("label", { for: "password" }, t("password"));
    const submit = element("button", { class: "button main" }, t("open"));
    const form = element("form", { onsubmit }, label, input, error, submit);
    showCard(messageCard("key", t("locked"), t(before ? "lockedAgain" : "lockedText"), form));
    input.focus();
  });
  return question;
}

/**
 * Runs a request, and again after the visitor has entered the password: its cookie lasts only for a day.
 * @template T
 * @param {() => Promise<T>} run
 * @returns {Promise<T>}
 */
export async function withPassword(run) {
  for (;;) {
    try {
      return await run();
    } catch (error) {
      if (asRequestError(error).status !== 401) throw error;
      await askPassword();
    }
  }
}
