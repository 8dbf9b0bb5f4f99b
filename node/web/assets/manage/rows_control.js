// Control for a list of objects, such as the steps of a flow. Each has the same settings.

import { button, element, iconButton } from "/web/dom.js";
import { FormFields } from "/web/form_fields.js";
import { bodyOf, fieldOf } from "./resource_settings.js";
import { wordsOf } from "./resource_words.js";

/** @typedef {import("./resource_types.js").Item} Item */

const words = wordsOf("rows", {
  remove: ["Remove {name}", "{name} entfernen"],
  moveUp: ["Move {name} up", "{name} nach oben"],
});

/**
 * @param {(row?: Item) => import("./resource_types.js").Setting[]} settingsOf Without `row` for a new one.
 * @param {import("./resource_words.js").Words} say Has `row`, which gets a `count`, and `addRow`.
 * @param {number} maxCount
 * @param {(body: Item, values: Item, row?: Item) => Item} [prepare] Completes a row.
 * @returns {import("/web/form_controls.js").Control}
 */
export function rowsControl(settingsOf, say, maxCount, prepare = (body) => body) {
  return ({ label, value }, shared) => {
    /** @type {{fields: FormFields, read: () => Item}[]} */
    const rows = [];
    let madeCount = 0;
    const list = element("div", {});
    /** @param {Item} [row] */
    const append = (row) => {
      const settings = settingsOf(row);
      const described = settings.map((setting) => fieldOf(setting, say, row));
      const fields = new FormFields(described, `${shared.id}-${(madeCount += 1)}`);
      rows.push({ fields, read: () => prepare(bodyOf(settings, fields.values(), {}), fields.values(), row) });
    };
    /** @type {(change: () => unknown, focused: number) => void} */
    const edit = (change, focused) => {
      change();
      show();
      (rows[focused]?.fields.root.querySelector("input, select") ?? adder).focus();
      list.dispatchEvent(new Event("input", { bubbles: true }));
    };
    /** @type {(row: (typeof rows)[number], index: number) => HTMLElement} */
    const boxOf = (row, index) => {
      const name = say("row", { count: index + 1 });
      const moveUp = () => edit(() => rows.splice(index - 1, 2, row, rows[index - 1]), index - 1);
      const tools = [
        index > 0 && iconButton("up", words("moveUp", { name }), moveUp),
        iconButton("close", words("remove", { name }), () => edit(() => rows.splice(index, 1), index)),
      ];
      const head = element("div", { class: "row-head" }, element("span", {}, name), tools);
      return element("div", { class: "row-box", role: "group", "aria-label": name }, head, row.fields.root);
    };
    const show = () => {
      list.replaceChildren(...rows.map(boxOf));
      adder.hidden = rows.length >= maxCount;
    };
    const adder = button("plus", say("addRow"), () => edit(() => append(), rows.length), { class: "button small" });
    for (const row of value ?? []) append(row);
    show();
    return {
      node: element("fieldset", { ...shared, class: "rows-field" }, element("legend", {}, label), list, adder),
      read: () => rows.map(({ read }) => read()),
      check: () => rows.every(({ fields }) => fields.check()),
    };
  };
}
