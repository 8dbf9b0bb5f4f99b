// Page on which people log in.

import { button, element, iconButton, setIconButton } from "./dom.js";
import { reasonOf } from "./errors.js";
import { brandMark } from "./icons.js";
import { changeLanguage, t } from "./texts.js";

/** Returns a field with its label. */
function fieldOf({ name, label, placeholder, autocomplete = "off", isSecret }, value) {
  const input = element("input", {
    id: name,
    name,
    placeholder,
    autocomplete,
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
 * Returns the page. `methods` are the ways to log in: `{fields, logIn, wrongText, choiceText}`. `loggedIn` is called
 * after the login, and `text` says what to enter, or why the page is shown.
 */
export function loginPage({ title, text, methods, loggedIn, name = "" }) {
  const page = element("main", { class: "login" });
  const focus = () => [...page.querySelectorAll("input")].find((input) => !input.value)?.focus();
  const show = (method) => {
    const error = element("p", { class: "field-error", id: "login-error", role: "alert" });
    const submit = element("button", { class: "button main" }, t("logIn"));
    const logInNow = async (event) => {
      event.preventDefault();
      // A password may begin or end with a space.
      const trim = ([key, value]) => [key, key === "password" ? value : value.trim()];
      error.replaceChildren();
      submit.disabled = true;
      try {
        await method.logIn(Object.fromEntries([...new FormData(event.target)].map(trim)));
        loggedIn();
      } catch (failure) {
        submit.disabled = false;
        error.replaceChildren(failure.status === 401 ? t(method.wrongText) : loginReasonOf(failure));
        const secret = event.target.querySelector("[autocomplete=current-password]");
        secret.focus();
        secret.select();
      }
    };
    const fields = method.fields.map((field) => fieldOf(field, field.name === "username" ? name : undefined));
    const others = methods.filter((other) => other !== method);
    page.replaceChildren(
      element(
        "div",
        { class: "login-card" },
        brandMark(),
        element("h1", {}, title),
        element("p", { class: "soft" }, text),
        element("form", { onsubmit: logInNow }, fields, error, submit),
        others.map((other) => button(null, t(other.choiceText), () => show(other), { class: "link" })),
      ),
      element("footer", {}, button("language", t("otherLanguage"), changeLanguage, { class: "link" })),
    );
    focus();
  };
  show(methods[0]);
  requestAnimationFrame(focus);
  return page;
}

/** The server refuses passwords that were sent without encryption. */
function loginReasonOf(error) {
  return error.status === 403 ? t("loginNeedsTls") : reasonOf(error);
}
