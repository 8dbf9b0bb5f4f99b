// Settings of a resource as fields of a form, as the body of a request, and as facts.

import { formatNumber, formatSize, formatTime } from "/web/format.js";
import { common } from "./resource_words.js";

/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Setting} Setting */
/** @typedef {import("./resource_types.js").Values} Values */
/** @typedef {import("./resource_words.js").Words} Words */

/**
 * Returns the value that a form shows for an item, or for a new one.
 * @param {Setting} setting
 * @param {Item} [item]
 */
export function valueOf({ name, initial, toForm }, item) {
  if (!item) return initial;
  return toForm ? toForm(item) : name.split(".").reduce((object, part) => object?.[part], item);
}

/**
 * Returns the field of a form for a setting of an item, or of a new one.
 * @param {Setting} setting
 * @param {Words} say
 * @param {Item} [item]
 * @returns {import("/web/form_controls.js").Field}
 */
export function fieldOf(setting, say, item) {
  const { name, key = name, choices, fold, isSecret } = setting;
  const optional = (/** @type {string} */ suffix) => (say.has(key + suffix) ? say(key + suffix) : undefined);
  return {
    type: choices && "choice",
    options: choices?.map((value) => [value, value === null ? common("choose") : say(`${key}_${value}`)]),
    hint: optional("Hint"),
    placeholder: optional("Placeholder"),
    ...setting,
    ...(isSecret && item && { placeholder: common("unchanged"), isRequired: false }),
    label: setting.label ?? say(key),
    value: isSecret && item ? "" : valueOf(setting, item),
    fold: fold && say(`${fold}Fold`),
  };
}

/**
 * Returns the settings that apply to an item as it is.
 * @param {Setting[]} settings
 * @param {Item} item
 */
function applying(settings, item) {
  const values = Object.fromEntries(settings.map((setting) => [setting.name, valueOf(setting, item)]));
  return settings.filter(({ isShown }) => !isShown || isShown(values));
}

/** @param {any} value */
export function isEmpty(value) {
  return value === undefined || value === null || value === "" || (Array.isArray(value) && value.length === 0);
}

/**
 * Returns the body that creates an item, or that changes one and leaves alone what the user has not touched.
 * @param {Setting[]} settings
 * @param {Values} values
 * @param {Values} changed
 * @param {Item} [item]
 */
export function bodyOf(settings, values, changed, item) {
  const before = new Set(item && applying(settings, item).map(({ name }) => name));
  const topOf = (/** @type {string} */ name) => name.split(".")[0];
  /** @param {Setting} setting */
  const differs = ({ name, isSecret }) => name in changed || (!isSecret && name in values !== before.has(name));
  const sent = new Set(settings.filter((setting) => !item || differs(setting)).map(({ name }) => topOf(name)));
  /** @type {Values} */
  const body = {};
  for (const { name, apiName = name, toApi, keepsEmpty } of settings.filter((one) => sent.has(topOf(one.name)))) {
    const value = toApi && name in values ? toApi(values[name]) : values[name];
    const [top, inner] = apiName.split(".");
    if (!isEmpty(value) || (keepsEmpty && Array.isArray(value)))
      body[top] = inner ? { ...body[top], [inner]: value } : value;
    else if (item && !inner) body[top] = keepsEmpty ? (value ?? "") : null;
  }
  return body;
}

/** @param {import("/web/form_controls.js").Field} field */
function textOf({ type, value, options, suffix = "" }) {
  const labelOf = (/** @type {any} */ one) => options?.find((option) => option[0] === one)?.[1] ?? one;
  if (type === "flag") return common("yes");
  if (type === "size") return formatSize(value) + suffix;
  if (type === "number") return formatNumber(value);
  if (type === "date") return formatTime(value);
  return String([value].flat().map(labelOf).join(", "));
}

/**
 * Returns `[label, value]` for each setting that an item has.
 * @param {Setting[]} settings
 * @param {Words} say
 * @param {Item} item
 */
export function factsOf(settings, say, item) {
  return applying(settings, item).flatMap((setting) => {
    const field = fieldOf(setting, say, item);
    if ("usual" in setting && JSON.stringify(field.value) === JSON.stringify(setting.usual)) return [];
    if (setting.isFormOnly || isEmpty(field.value) || field.value === false) return [];
    return [[field.label, setting.show ? setting.show(field.value, item) : textOf(field)]];
  });
}
