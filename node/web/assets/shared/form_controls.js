// Controls of forms, by the type of their field.

import { button, element } from "./dom.js";
import { addTexts, t } from "./texts.js";

addTexts({
  generateSecret: ["Generate", "Erzeugen"],
  readFromFile: ["Read a file", "Datei einlesen"],
  chooseSome: ["Choose at least one.", "Wählen Sie mindestens einen Eintrag."],
});

/** @typedef {Record<string, any>} Values */

/**
 * @typedef {object} Field
 * @property {string} name
 * @property {string} label
 * @property {string} [type] Key of `CONTROLS`; "text" by default.
 * @property {Control} [control] Builds a control that no `type` has.
 * @property {any} [value]
 * @property {string} [hint]
 * @property {string} [placeholder]
 * @property {string} [autocomplete]
 * @property {string} [fold] Title of the folded group that contains the field.
 * @property {boolean} [isNarrow]
 * @property {boolean} [isRequired]
 * @property {(values: Values) => unknown} [isShown]
 * @property {(values: Values) => any} [follow] Proposes a value from other ones, until the user enters one.
 * @property {(value: any) => string} [warningOf] Returns a doubt about a value, which can still be saved.
 * @property {any[]} [options] Choices, each `[value, label, hint]`.
 * @property {number} [min]
 * @property {number} [max]
 * @property {number | string} [step]
 * @property {string} [unit]
 * @property {string} [suffix]
 */

/**
 * Builds the `node` of a field, whose input gets the attributes in `shared`. A `fieldset` brings its own label.
 * `check` marks the faults that the browser does not find, and returns false if there are any. `faultOf` returns
 * one as a text instead. `write` sets a value that is not the text of the node. `watch` gets the values of the form.
 * @typedef {{node: HTMLElement, read: () => any, write?: (value: any) => void, check?: () => boolean,
 *   faultOf?: () => string, watch?: (values: Values) => void}} BuiltControl
 * @typedef {(field: Field, shared: Values) => BuiltControl} Control
 */

const SIZE_UNITS = Object.entries({ KB: 1e3, MB: 1e6, GB: 1e9, TB: 1e12 });
/** Has no characters that look alike, or that a shell or a URL would need escaped. */
const PASSWORD_ALPHABET = "abcdefghijkmnpqrstuvwxyzACDEFGHJKLMNPQRTUVWXY34679";
/** Gives 112 bits. */
const PASSWORD_LENGTH = 20;
/** More than any key has, so that a wrong file does not freeze the page. */
const FILE_MAX_BYTES = 1 << 20;

export function generatePassword() {
  const numbers = crypto.getRandomValues(new Uint32Array(PASSWORD_LENGTH));
  return Array.from(numbers, (number) => PASSWORD_ALPHABET[number % PASSWORD_ALPHABET.length]).join("");
}

/**
 * @param {string} tag
 * @param {string} [type]
 * @returns {Control}
 */
function textControl(tag, type) {
  return ({ value, placeholder, isRequired, autocomplete }, shared) => {
    // Password managers must not fill in the password of whoever is logged in.
    autocomplete ??= type === "password" ? "new-password" : "off";
    const attributes = { type, placeholder, required: isRequired, autocomplete, autocapitalize: "none" };
    const input = element(tag, { ...shared, ...attributes, spellcheck: "false" });
    input.value = value ?? "";
    return { node: input, read: () => (type === "password" ? input.value : input.value.trim()) };
  };
}

/** @type {Control} */
function numberControl({ value, isRequired, placeholder, min = 1, max, step = 1 }, shared) {
  placeholder ??= isRequired ? undefined : t("noLimit");
  const attributes = { type: "number", value, placeholder, min, max, step, required: isRequired };
  const input = element("input", { ...shared, ...attributes });
  const write = (/** @type {number | undefined} */ number) => (input.value = number ?? "");
  return { node: input, read: () => (input.value === "" ? null : input.valueAsNumber), write };
}

/**
 * Number of bytes, or of bytes a second if `suffix` says so.
 * @type {Control}
 */
function sizeControl(field, shared) {
  const { label, value, unit = "GB", suffix = "" } = field;
  const number = numberControl({ ...field, min: 0.001, step: "any" }, shared);
  const options = SIZE_UNITS.map(([text, one]) => element("option", { value: one }, text, suffix));
  const select = element("select", { "aria-label": t("unit", { name: label }) }, options);
  const read = () => number.read() && Math.round(number.read() * select.value);
  const write = (/** @type {number | undefined} */ bytes) => {
    const fitting = SIZE_UNITS.filter(([name, one]) => (bytes ? bytes >= one : name === unit));
    select.value = (fitting.at(-1) ?? SIZE_UNITS[0])[1];
    number.write?.(bytes && bytes / select.value);
  };
  write(value);
  return { node: element("div", { class: "with-unit" }, number.node, select), read, write };
}

/**
 * End of a day in the browser's time zone, in Unix milliseconds, or null.
 * @type {Control}
 */
function dateControl({ value, isRequired }, shared) {
  const day = value ? new Date(value - new Date(value).getTimezoneOffset() * 60_000).toISOString().slice(0, 10) : "";
  const input = element("input", { ...shared, type: "date", value: day, max: "9999-12-31", required: isRequired });
  const endOfDay = () => (input.value ? new Date(`${input.value}T23:59:59`).getTime() : null);
  return { node: input, read: () => (input.value === day ? (value ?? null) : endOfDay()) };
}

/**
 * Password that the user passes on, and therefore sees.
 * @type {Control}
 */
function secretControl(field, shared) {
  const input = /** @type {HTMLInputElement} */ (textControl("input", "text")(field, shared).node);
  const generate = () => {
    input.value = generatePassword();
    input.dispatchEvent(new Event("input", { bubbles: true }));
  };
  const node = element("div", { class: "with-unit secret" }, input, button(null, t("generateSecret"), generate));
  return { node, read: () => input.value };
}

/**
 * Some of the `options`. An option may be a bare text.
 * @type {Control}
 */
function flagsControl({ label, value, options = [], isRequired }, shared) {
  const all = options.map((one) => (Array.isArray(one) ? one : [one, one]));
  const inputs = all.map(([one]) => element("input", { type: "checkbox", checked: value?.includes(one) }));
  const labels = all.map(([, text, hint], index) => {
    const note = hint && element("span", { class: "hint" }, " ", hint);
    return element("label", { class: "flag" }, inputs[index], element("span", {}, text, note));
  });
  const list = element("div", { class: all.some(([, , hint]) => hint) ? "flags explained" : "flags" }, labels);
  const node = element("fieldset", shared, element("legend", {}, label), list);
  const read = () => all.filter((_, index) => inputs[index].checked).map(([one]) => one);
  const write = (/** @type {any[] | undefined} */ chosen) =>
    all.forEach(([one], index) => (inputs[index].checked = Boolean(chosen?.includes(one))));
  return { node, read, write, faultOf: () => (isRequired && read().length === 0 ? t("chooseSome") : "") };
}

/**
 * Text, such as a key, that the user pastes or reads from a file.
 * @type {Control}
 */
function fileControl(field, shared) {
  const { node: area, read } = textControl("textarea")(field, shared);
  const input = element("input", { type: "file", hidden: true });
  input.addEventListener("change", async () => {
    /** @type {HTMLTextAreaElement} */ (area).value = (await input.files[0]?.slice(0, FILE_MAX_BYTES).text()) ?? "";
    area.dispatchEvent(new Event("input", { bubbles: true }));
  });
  const choose = button("upload", t("readFromFile"), () => input.click(), { class: "button small" });
  return { node: element("div", { class: "from-file" }, area, choose, input), read };
}

/** @type {Record<string, Control>} */
export const CONTROLS = {
  text: textControl("input", "text"),
  password: textControl("input", "password"),
  time: textControl("input", "time"),
  moment: textControl("input", "datetime-local"),
  lines: textControl("textarea"),
  number: numberControl,
  size: sizeControl,
  date: dateControl,
  secret: secretControl,
  flags: flagsControl,
  file: fileControl,
  list: (field, shared) => {
    const { node, read } = CONTROLS.lines({ ...field, value: field.value?.join("\n") }, shared);
    const linesOf = (/** @type {string} */ text) => text.split("\n").map((line) => line.trim());
    const write = (/** @type {string[] | undefined} */ lines) =>
      (/** @type {HTMLTextAreaElement} */ (node).value = lines?.join("\n") ?? "");
    return { node, read: () => linesOf(read()).filter(Boolean), write };
  },
  choice: ({ value, options = [], isRequired }, shared) => {
    const nodes = options.map(([one, label]) =>
      element("option", { selected: one === value, value: one === null ? "" : null }, label),
    );
    const select = element("select", { ...shared, required: isRequired }, nodes);
    const write = (/** @type {any} */ chosen) => (select.selectedIndex = options.findIndex(([one]) => one === chosen));
    return { node: select, read: () => options[select.selectedIndex]?.[0], write };
  },
  flag: ({ value }, shared) => {
    const input = element("input", { ...shared, type: "checkbox", checked: Boolean(value) });
    return { node: input, read: () => input.checked, write: (isSet) => (input.checked = Boolean(isSet)) };
  },
};
