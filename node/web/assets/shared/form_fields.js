// Fields of a form: their labels, hints and errors, and the groups that are folded away.

import { element } from "./dom.js";
import { CONTROLS } from "./form_controls.js";
import { addTexts, t } from "./texts.js";

/** @typedef {import("./form_controls.js").Field} Field */
/** @typedef {import("./form_controls.js").Values} Values */

addTexts({
  fieldIsEmpty: ["Fill in this field.", "Füllen Sie dieses Feld aus."],
  fieldIsTooSmall: ["Enter at least {count}.", "Geben Sie mindestens {count} ein."],
  fieldIsTooLarge: ["Enter at most {count}.", "Geben Sie höchstens {count} ein."],
  fieldIsFraction: ["Enter a whole number.", "Geben Sie eine ganze Zahl ein."],
  fieldIsInvalid: ["This value is not valid.", "Dieser Wert ist nicht gültig."],
});

const INPUTS = "input, select, textarea";

/** Error that a form shows at one of its fields. */
export class FieldError extends Error {
  /**
   * @param {string} field
   * @param {string} message
   */
  constructor(field, message) {
    super(message);
    this.field = field;
  }
}

/** @param {HTMLInputElement} input */
function faultOf({ validity, min, max, type }) {
  if (validity.valueMissing && !validity.badInput) return t("fieldIsEmpty");
  if (type === "number" && validity.rangeUnderflow) return t("fieldIsTooSmall", { count: Number(min) });
  if (type === "number" && validity.rangeOverflow) return t("fieldIsTooLarge", { count: Number(max) });
  return t(validity.stepMismatch ? "fieldIsFraction" : "fieldIsInvalid");
}

/** Control with its label, hint and error. */
class FormField {
  #isEdited = false;

  /**
   * @param {Field} field
   * @param {string} id
   */
  constructor(field, id) {
    const { label, hint, type = "text", isNarrow } = field;
    const shared = { id, "aria-describedby": hint ? `${id}-error ${id}-hint` : `${id}-error` };
    this.field = field;
    this.control = (field.control ?? CONTROLS[type])(field, shared);
    this.before = JSON.stringify(this.control.read());
    const { node } = this.control;
    let parts = node.matches("fieldset") ? node : [element("label", { for: id }, label), node];
    if (type === "flag") parts = element("label", { class: "flag" }, node, label);
    this.error = element("p", { class: "field-error", id: `${id}-error`, role: "alert" });
    this.warning = field.warningOf && element("p", { class: "field-error", role: "status" });
    const note = hint && element("p", { class: "hint", id: `${id}-hint` }, hint);
    const oninput = () => {
      this.#isEdited = true;
      this.error.replaceChildren();
      for (const input of this.root.querySelectorAll("[aria-invalid]")) input.removeAttribute("aria-invalid");
    };
    /** @type {HTMLElement} */
    this.root = element("div", { class: isNarrow ? "narrow" : null, oninput }, parts, this.error, this.warning, note);
  }

  /** @param {Values} values */
  update(values) {
    const { isShown, follow, warningOf } = this.field;
    this.root.hidden = isShown ? !isShown(values) : false;
    this.control.watch?.(values);
    const warning = warningOf?.(this.control.read());
    // Screen readers would repeat a text that is set again.
    if (this.warning && this.warning.textContent !== warning) this.warning.textContent = warning;
    if (!follow || this.#isEdited) return;
    const { node, write } = this.control;
    if (write) write(follow(values));
    else /** @type {HTMLInputElement} */ (node).value = follow(values) ?? "";
  }

  /**
   * Shows an error, and moves the focus to the field.
   * @param {string} text
   * @param {HTMLElement | null} input
   */
  refuse(text, input = this.root.querySelector(`${INPUTS}, button`)) {
    this.root.closest("details")?.setAttribute("open", "");
    this.error.replaceChildren(text);
    if (input?.matches(INPUTS)) input.setAttribute("aria-invalid", "true");
    input?.focus();
    this.error.scrollIntoView({ block: "nearest" });
  }

  /** Returns false, and shows why, if the value cannot be sent. */
  check() {
    if (this.control.check) return this.control.check();
    const fault = this.control.faultOf?.();
    if (fault) {
      this.refuse(fault);
      return false;
    }
    const inputs = /** @type {HTMLInputElement[]} */ ([...this.root.querySelectorAll(INPUTS)]);
    const wrong = inputs.find((input) => !input.validity.valid && !input.closest("[hidden]"));
    if (wrong) this.refuse(faultOf(wrong), wrong);
    return !wrong;
  }
}

/** @param {FormField[]} fields */
function valuesOf(fields) {
  return Object.fromEntries(fields.map(({ field, control }) => [field.name, control.read()]));
}

/** Fields in a grid. Those with a `fold` follow in groups that open on demand. */
export class FormFields {
  /** @type {Map<HTMLElement, FormField[]>} */
  #folds = new Map();
  #fields;

  /**
   * @param {Field[]} fields
   * @param {string} idPrefix
   */
  constructor(fields, idPrefix = "field") {
    this.#fields = fields.map((field) => new FormField(field, `${idPrefix}-${field.name}`));
    /** @param {string} [title] */
    const membersOf = (title) => this.#fields.filter(({ field }) => field.fold === title);
    /** @param {string} [title] */
    const gridOf = (title) => element("div", { class: "fields" }, ...membersOf(title).map(({ root }) => root));
    for (const title of new Set(fields.map(({ fold }) => fold).filter(Boolean))) {
      const fold = element("details", { class: "fold" }, element("summary", {}, title), gridOf(title));
      this.#folds.set(fold, membersOf(title));
    }
    /** @type {HTMLElement} */
    this.root = element("div", { oninput: () => this.#update() }, gridOf(), [...this.#folds.keys()]);
    this.#update();
  }

  #update() {
    // A proposed value decides which other fields are shown, and what they propose in turn.
    for (let round = 0; round < 3; round += 1) {
      const values = valuesOf(this.#fields);
      for (const field of this.#fields) field.update(values);
    }
    for (const [fold, members] of this.#folds) fold.hidden = members.every(({ root }) => root.hidden);
  }

  #shown() {
    return this.#fields.filter(({ root }) => !root.hidden);
  }

  /** Returns the values of the fields that apply. */
  values() {
    return valuesOf(this.#shown());
  }

  /** Returns the values that the user has changed. */
  changed() {
    return valuesOf(this.#shown().filter(({ control, before }) => JSON.stringify(control.read()) !== before));
  }

  /** Returns false, and shows the first fault, if a value cannot be sent. */
  check() {
    return this.#shown().every((field) => field.check());
  }

  /**
   * Shows an error at its field. Returns false if no such field is shown.
   * @param {FieldError} error
   */
  refuse(error) {
    const found = this.#shown().find(({ field }) => field.name === error.field);
    found?.refuse(error.message);
    return Boolean(found);
  }
}
