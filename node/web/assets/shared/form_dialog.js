// Dialogs with a form, and with values to copy.

import { footer, showDialog } from "./dialogs.js";
import { announce, button, element, iconButton, setIconButton } from "./dom.js";
import { reasonOf } from "./errors.js";
import { FieldError, FormFields } from "./form_fields.js";
import { addTexts, t } from "./texts.js";

export { FieldError };

/** @typedef {import("./form_controls.js").Field} Field */
/** @typedef {import("./form_controls.js").Values} Values */

addTexts({ copyAllValues: ["Copy all", "Alles kopieren"] });

/**
 * Shows a form, and returns what `save(values, changed)` returns. If that fails, the dialog shows the error and stays;
 * a `FieldError` appears at its field. `changed` has only the values that the user has changed.
 * @param {string} title
 * @param {{text?: string, fields: (Field | false | null | undefined)[], action: string, isDangerous?: boolean,
 *   isWide?: boolean, points?: string[],
 *   save: (values: Values, changed: Values) => any, explain?: (error: any) => string}} options
 */
export function showForm(title, { text, points, fields, action, isDangerous, isWide, save, explain = reasonOf }) {
  return showDialog(title, `dialog form-dialog${isWide ? " wide" : ""}`, (close) => {
    const built = new FormFields(fields.filter(Boolean));
    const error = element("p", { class: "field-error", role: "alert" });
    const submit = element("button", { class: `button ${isDangerous ? "dangerous" : "main"}` }, action);
    const onsubmit = async (event) => {
      event.preventDefault();
      if (!built.check()) return;
      submit.disabled = true;
      try {
        close((await save(built.values(), built.changed())) ?? true);
      } catch (failure) {
        submit.disabled = false;
        if (failure instanceof FieldError && built.refuse(failure)) return;
        error.replaceChildren(failure instanceof FieldError ? failure.message : explain(failure));
        submit.focus();
        error.scrollIntoView({ block: "nearest" });
      }
    };
    built.root.querySelector(".fields > :not([hidden]) :is(input, select, textarea)")?.setAttribute("autofocus", "");
    // The browser's own check could not show a field in a folded group.
    const attributes = { novalidate: true, onsubmit, oninput: () => error.replaceChildren() };
    const form = element("form", attributes, built.root, error, footer(close, submit));
    const list = points && element("ul", { class: "points" }, ...points.map((point) => element("li", {}, point)));
    return [text && element("p", {}, text), list, form].filter(Boolean);
  });
}

/**
 * Copies a text to the clipboard.
 * @param {string} text
 */
export async function copyText(text) {
  if (navigator.clipboard) await navigator.clipboard.writeText(text);
  else {
    // Pages without TLS have only the older way.
    const fill = (event) => {
      event.clipboardData.setData("text/plain", text);
      event.preventDefault();
    };
    document.addEventListener("copy", fill, { once: true });
    document.execCommand("copy");
  }
  announce(t("valueCopied"));
}

/** Returns a labelled value with a button that copies it. */
export function valueField([label, value, { isNarrow = false } = {}], index) {
  const hasLines = String(value).includes("\n");
  const input = element(hasLines ? "textarea" : "input", { id: `value-${index}`, readonly: true });
  if (!hasLines) input.type = "text";
  input.defaultValue = value;
  const copy = iconButton("copy", t("copyValue", { name: label }), async () => {
    input.select();
    await copyText(value);
    setIconButton(copy, "check", t("valueCopied"));
  });
  copy.autofocus = index === 0;
  const line = element("div", { class: "copyable" }, input, copy);
  return element("div", { class: isNarrow ? "narrow" : null }, element("label", { for: input.id }, label), line);
}

/**
 * Shows values, such as a link or new keys, each with a button that copies it.
 * @param {string} title
 * @param {string} text
 * @param {any[][]} values Each is `[label, value]`, or `[label, value, {isNarrow}]`.
 */
export function showValues(title, text, values) {
  return showDialog(title, "dialog form-dialog", (close) => {
    const copyAll = async ({ currentTarget }) => {
      await copyText(values.map(([label, value]) => `${label}: ${value}\n`).join(""));
      currentTarget.lastChild.textContent = t("valueCopied");
    };
    const buttons = [
      values.length > 1 && button("copy", t("copyAllValues"), copyAll),
      button(null, t("done"), () => close(), { class: "button main" }),
    ];
    const fields = element("div", { class: "fields" }, values.map(valueField));
    return [element("p", {}, text), fields, element("footer", {}, buttons)];
  });
}
