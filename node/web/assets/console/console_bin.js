// Bin of an association, from which the operator restores files for a customer.

import { associationName, learnNames } from "./console_names.js";
import { backLink, consoleForm, consoleView, explain, ifOperator } from "./console_parts.js";
import { call, readPages } from "/web/api.js";
import { undoAccident } from "/web/bin_undo.js";
import { button } from "/web/dom.js";
import { formatSize, visibleName } from "/web/format.js";
import { Table, timeOf, twoLines } from "/web/table.js";
import { t } from "/web/texts.js";
import { showToast } from "/web/toasts.js";

/**
 * @typedef {{
 *   id: string, path: string, type: string, size: number, deletedAt: number, deletedBy: string, unconfirmed?: boolean,
 *   superseded?: boolean, withdrawn?: boolean,
 * }} Entry
 */

/**
 * Restores an entry. If its path is taken, the operator chooses another one: nothing is replaced.
 * @param {string} route
 * @param {Entry} entry
 */
async function restore(route, { id, path }) {
  const send = (/** @type {{to?: string}} */ values) =>
    call("POST", `${route}/${encodeURIComponent(id)}/restore`, values);
  const askForPath = () =>
    consoleForm(t("restoreElsewhere"), {
      text: t("pathIsTaken", { path: visibleName(path) }),
      fields: [{ name: "to", label: t("newPath"), value: path.replace(/(?<!\/)(\.[^./]+)?$/, t("restoredSuffix")) }],
      action: t("restoreEntry"),
      save: send,
    });
  const restored = await send({}).catch((error) => (error.status === 409 ? askForPath() : Promise.reject(error)));
  if (restored) showToast(t("restoredTo", { path: visibleName(restored.path) }));
}

/**
 * @param {HTMLElement} opener
 * @param {string} key
 */
export function binView(opener, key) {
  const route = `/admin/associations/${key}/bin`;
  const read = async (/** @type {number} */ pageCount) => {
    await learnNames([{ associationKey: key }]);
    view.heading.textContent = t("binOf", { name: visibleName(associationName(key)) });
    return readPages(route, pageCount);
  };
  const noteOf = (/** @type {Entry} */ { type, unconfirmed, superseded, withdrawn }) => {
    if (withdrawn) return t("withdrawnUpload");
    if (superseded) return t("supersededUpload");
    return unconfirmed ? t("unconfirmedUpload") : type !== "file" && t("folder");
  };
  /** @type {{label: string, kind?: string, show: (entry: Entry) => any}[]} */
  const columns = [
    { label: t("name"), kind: "wide", show: (one) => twoLines(one.path, noteOf(one)) },
    { label: t("size"), kind: "number", show: ({ size }) => formatSize(size) },
    { label: t("timeOfDeletion"), kind: "wide", show: (one) => twoLines(timeOf(one.deletedAt), one.deletedBy) },
  ];
  const actions = (/** @type {Entry} */ entry) => [
    { icon: "restore", label: t("restoreEntry"), run: () => view.run(() => restore(route, entry)) },
  ];
  const table = new Table({
    label: t("bin"),
    read,
    emptyText: t("nothingInBin"),
    nameOf: (/** @type {Entry} */ { path }) => path,
    columns,
    actions: ifOperator(actions),
  });
  /** @type {ReturnType<typeof consoleView>} */
  const view = consoleView({
    opener: [opener, backLink(`#associations/${key}`, t("association"))],
    title: t("bin"),
    text: t("binText"),
    tools: [
      table.filterField((/** @type {Entry} */ { path, deletedBy }) => [path, deletedBy]),
      ifOperator(button("restore", t("undoAccident"), () => view.run(() => undoAccident(route, explain)))),
    ],
    parts: [table],
  });
  return view;
}
