// Parts that several views of the console share.

import { element, meter } from "/web/dom.js";
import { reasonOf } from "/web/errors.js";
import { showForm } from "/web/form_dialog.js";
import { formatSize, visibleName } from "/web/format.js";
import { icon } from "/web/icons.js";
import { common } from "/web/resource_words.js";
import { LiveView, badge } from "/web/table.js";
import { t } from "/web/texts.js";

export { tiles } from "/web/view_parts.js";

/** @typedef {import("/web/resource_types.js").Item} Item */
/** @typedef {import("/web/resource_types.js").Site} Site */

/** Rights of whoever is logged in. */
export const caller = { isViewer: false };

/**
 * Returns a control that changes something, or nothing for a viewer.
 * @template T
 * @param {T} control
 */
export function ifOperator(control) {
  return caller.isViewer ? undefined : control;
}

/**
 * Returns the reason of an error. Operators get the text of the server, which names the cause and the cure.
 * @param {any} error
 * @returns {string}
 */
export function explain(error) {
  return error.status > 0 ? t("serverSays", { detail: error.message }) : reasonOf(error);
}

/**
 * Returns the site of the resource at `/admin/PATH`, whose address is `#PATH`.
 * @param {string} path
 * @param {Partial<Site>} [more]
 * @returns {Site}
 */
export function siteAt(path, more) {
  return { route: `/admin/${path}`, href: `#${path}`, isOperator: true, isReadOnly: caller.isViewer, explain, ...more };
}

/** @param {ConstructorParameters<typeof LiveView>[0]} options */
export function consoleView(options) {
  const view = new LiveView({ ...options, explain });
  view.root.classList.add("resource-view");
  return view;
}

/** @type {typeof showForm} */
export function consoleForm(title, options) {
  return showForm(title, { ...options, explain });
}

/** @param {Item} item */
export function enabledBadge({ enabled }) {
  return enabled ? badge("good", t("enabled")) : badge("idle", t("disabled"));
}

/**
 * Returns the bytes that count towards `maxBytes`.
 * @param {Item} usage
 * @returns {number}
 */
export function countedBytes({ bytes, uploadBytes, binBytes = 0 }) {
  return bytes + uploadBytes + binBytes;
}

/**
 * Returns the used space of an association, with its quota if it has one.
 * @param {Item} association
 */
export function usageOf({ usage, maxBytes }) {
  if (!usage) return t("unknown");
  const used = countedBytes(usage);
  if (!maxBytes) return formatSize(used);
  return [t("partOf", { part: formatSize(used), whole: formatSize(maxBytes) }), meter(used, maxBytes, t("space"))];
}

/**
 * Returns a link with a text that may come from a client.
 * @param {string} href
 * @param {string} text
 */
export function linkTo(href, text) {
  return element("a", { href }, visibleName(text));
}

/**
 * Returns the arrow that leads from a view to the one above it.
 * @param {string} href
 * @param {string} name
 */
export function backLink(href, name) {
  const label = common("backTo", { name });
  return element("a", { class: "icon-button back", href, title: label, "aria-label": label }, icon("left"));
}
