// Dialogs with a form, and with values to copy.

import { footer, showDialog } from "./dialogs.js";
import { announce, button, element, iconButton, setIconButton } from "./dom.js";
import { reasonOf } from "./errors.js";
import { t } from "./texts.js";

const SIZE_UNITS = { KB: 1e3, MB: 1e6, GB: 1e9, TB: 1e12 };

function textControl(tag, type) {
  return ({ value, placeholder, isRequired }, shared) => {
    // Password managers must not fill in the password of whoever is logged in.
    const autocomplete = type === "password" ? "new-password" : "off";
    const attributes = { type, placeholder, required: isRequired, autocomplete, autocapitalize: "none" };
    const input = element(tag, { ...shared, ...attributes, spellcheck: "false" });
    input.value = value ?? "";
    return { node: input, read: () => (type === "password" ? input.value : input.value.trim()) };
  };
}

function numberControl({ value, placeholder = t("noLimit"), min = 1, step = 1 }, shared) {
  const input = element("input", { ...shared, type: "number", value, placeholder, min, step });
  return { node: input, read: () => (input.value === "" ? null : input.valueAsNumber) };
}

/** Controls by the `type` of a field. Each returns its `node`, and `read`, which returns its value. */
const CONTROLS = {
  text: textControl("input", "text"),
  password: textControl("input", "password"),
  lines: textControl("textarea"),
  number: numberControl,
  /** Number of bytes, or of bytes a second if `suffix` says so. */
  size: ({ label, value, placeholder, unit = "GB", suffix = "" }, shared) => {
    const units = Object.entries(SIZE_UNITS);
    const [name, factor] = value ? (units.findLast(([, one]) => value >= one) ?? units[0]) : [unit];
    const number = numberControl({ value: value && value / factor, placeholder, min: 0.001, step: "any" }, shared);
    const options = units.map(([text, one]) =>
      element("option", { value: one, selected: text === name }, text, suffix),
    );
    const select = element("select", { "aria-label": t("unit", { name: label }) }, options);
    const read = () => number.read() && Math.round(number.read() * select.value);
    return { node: element("div", { class: "with-unit" }, number.node, select), read };
  },
  /** One of the `options`, which are `[value, label]`. */
  choice: ({ value, options }, shared) => {
    const nodes = options.map(([one, label]) => element("option", { selected: one === value }, label));
    const select = element("select", shared, nodes);
    return { node: select, read: () => options[select.selectedIndex][0] };
  },
  flag: ({ value }, shared) => {
    const input = element("input", { ...shared, type: "checkbox", checked: value });
    return { node: input, read: () => input.checked };
  },
  /** Some of the `options`, which are texts. */
  flags: ({ label, value, options }) => {
    const inputs = options.map((one) => element("input", { type: "checkbox", checked: value.includes(one) }));
    const labels = inputs.map((input, index) => element("label", { class: "flag" }, input, options[index]));
    const node = element("fieldset", {}, element("legend", {}, label), element("div", { class: "flags" }, labels));
    return { node, read: () => options.filter((_, index) => inputs[index].checked) };
  },
};

/** Returns a control with its label and hint. */
function buildField(field) {
  const { name, label, hint, type = "text", isNarrow } = field;
  const id = `field-${name}`;
  const { node, read } = CONTROLS[type](field, { id, "aria-describedby": hint && `${id}-hint` });
  let parts = [element("label", { for: id }, label), node];
  if (type === "flag") parts = element("label", { class: "flag" }, node, label);
  if (type === "flags") parts = node;
  const note = hint && element("p", { class: "hint", id: `${id}-hint` }, hint);
  const root = element("div", { class: isNarrow ? "narrow" : null }, parts, note);
  return { ...field, root, read, before: JSON.stringify(read()) };
}

/**
 * Shows a form, and returns what `save(values, changed)` returns. If that fails, the dialog shows the error and stays.
 * `changed` has only the values that the user has changed.
 *
 * A field is `{name, label, type, value, hint, isNarrow}` and what its control needs. `isShown(values)` may hide it.
 */
export function showForm(title, { text, fields, action, isDangerous, save, explain = reasonOf }) {
  return showDialog(title, "dialog form-dialog", (close) => {
    const built = fields.filter(Boolean).map(buildField);
    const valuesOf = (some) => Object.fromEntries(some.map(({ name, read }) => [name, read()]));
    const error = element("p", { class: "field-error", role: "alert" });
    const submit = element("button", { class: `button ${isDangerous ? "dangerous" : "main"}` }, action);
    const oninput = () => {
      error.replaceChildren();
      for (const { root, isShown } of built) root.hidden = isShown ? !isShown(valuesOf(built)) : false;
    };
    const onsubmit = async (event) => {
      event.preventDefault();
      const shown = built.filter(({ root }) => !root.hidden);
      const changed = shown.filter(({ read, before }) => JSON.stringify(read()) !== before);
      submit.disabled = true;
      try {
        close((await save(valuesOf(shown), valuesOf(changed))) ?? true);
      } catch (failure) {
        error.replaceChildren(explain(failure));
        submit.disabled = false;
        submit.focus();
      }
    };
    oninput();
    built[0].root.querySelector("input, select, textarea").autofocus = true;
    const grid = element(
      "div",
      { class: "fields" },
      built.map(({ root }) => root),
    );
    const form = element("form", { onsubmit, oninput }, grid, error, footer(close, submit));
    return text ? [element("p", {}, text), form] : [form];
  });
}

/** Shows values, such as a link or new keys, each with a button that copies it. `values` are `[label, value]`. */
export function showValues(title, text, values) {
  return showDialog(title, "dialog form-dialog", (close) => {
    const fields = values.map(([label, value], index) => {
      const input = element("input", { id: `value-${index}`, type: "text", readonly: true, value });
      const copy = iconButton("copy", t("copyValue", { name: label }), async () => {
        input.select();
        // Pages without TLS have only the older way.
        await (navigator.clipboard?.writeText(value) ?? document.execCommand("copy"));
        setIconButton(copy, "check", t("valueCopied"));
        announce(t("valueCopied"));
      });
      copy.autofocus = index === 0;
      const line = element("div", { class: "copyable" }, input, copy);
      return element("div", {}, element("label", { for: input.id }, label), line);
    });
    const done = button(null, t("done"), () => close(), { class: "button main" });
    return [element("p", {}, text), element("div", { class: "fields" }, fields), element("footer", {}, done)];
  });
}
