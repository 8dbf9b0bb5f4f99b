// Errors of the API in words for people, at the setting that has caused them.

import { reasonOf } from "/web/errors.js";
import { FieldError } from "/web/form_fields.js";
import { common } from "./resource_words.js";
import { scopeName } from "./scopes.js";

/** @typedef {import("./resource_types.js").Resource} Resource */
/** @typedef {import("./resource_types.js").Setting} Setting */

const REFUSALS = [400, 403, 404, 409, 413];

/**
 * Returns the fault of a resource that matches an error.
 * @param {{code?: string, field?: string}} error
 * @param {Resource} [resource]
 */
function knownFault(error, resource) {
  return resource?.faults?.find(({ code, field }) => code === error.code && (!field || field === error.field));
}

/**
 * Returns the reason of an error that belongs to no setting.
 * @param {any} error
 * @param {Resource} [resource]
 * @param {(error: any) => string} [otherwise]
 */
export function explainFault(error, resource, otherwise) {
  if (!REFUSALS.includes(error.status)) return (otherwise ?? reasonOf)(error);
  const known = knownFault(error, resource);
  if (resource && known) return resource.say(known.text);
  if (error.code === "missing-scope") return common("lacksRights", { names: scopeName(error.scope) });
  if (otherwise) return otherwise(error);
  if (error.code === "limit-reached") return common("tooMany");
  // The general reason of a conflict speaks of files.
  return error.status === 404 ? reasonOf(error) : common("reasonRefused", { detail: error.message });
}

/**
 * Returns the setting for a `field` such as `paths[0]`.
 * @param {string} field
 * @param {Setting[]} settings
 */
function settingOf(field, settings) {
  const name = field.split("[")[0].toLowerCase();
  return (
    settings.find((one) => one.name.toLowerCase() === name) ??
    settings.find((one) => one.name.toLowerCase() === `${name}.path`)
  );
}

/**
 * Returns the error as a `FieldError` if it names a setting, or else unchanged.
 * @param {any} error
 * @param {Resource} resource
 * @param {Setting[]} settings Those that the form shows.
 */
export function placeFault(error, resource, settings) {
  if (!REFUSALS.includes(error.status)) return error;
  const { say } = resource;
  const known = knownFault(error, resource);
  if (known) return new FieldError(known.setting ?? "", say(known.text));
  const setting = error.field && settingOf(error.field, settings);
  if (!setting || error.status === 403) return error;
  const key = setting.fault ?? `${setting.key ?? setting.name}Fault`;
  // The text stands at the field, so it need not repeat the name.
  let text = `${common("valueFault")} (${error.message.split(`${error.field}: `).at(-1)})`;
  if (error.code === "missing-field") text = common("missingFault");
  else if (say.has(key)) text = say(key);
  else if (error.code === "out-of-range" && setting.type === "number") {
    text = common("rangeFault", { min: setting.min ?? 1, max: error.limit });
  }
  const [, row] = /^steps\[(\d+)\]/.exec(error.field) ?? [];
  return new FieldError(setting.name, row ? common("inStep", { count: Number(row) + 1, text }) : text);
}
