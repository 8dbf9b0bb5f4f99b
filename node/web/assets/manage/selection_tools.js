// Selection of several accounts in their list, and the actions for all of them.

import { call } from "/web/api.js";
import { button, element } from "/web/dom.js";
import { wordsOf } from "./resource_words.js";
import { confirm } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Item} Item */

const say = wordsOf("selection", {
  pick: ["Select {name}", "{name} auswählen"],
  picked: ["{count} selected", "{count} ausgewählt"],
  disableTitle: [
    "Disable {count} account?|Disable {count} accounts?",
    "{count} Konto sperren?|{count} Konten sperren?",
  ],
  deleteTitle: ["Delete {count} account?|Delete {count} accounts?", "{count} Konto löschen?|{count} Konten löschen?"],
  endText: ["Their sessions end at once. Their files stay.", "Ihre Sitzungen enden sofort. Ihre Dateien bleiben."],
  stopsText: [
    "{count} job or link stops with them, of: {names}.|{count} jobs or links stop with them, of: {names}.",
    "{count} Aufgabe oder Link endet mit ihnen, von: {names}.|" +
      "{count} Aufgaben oder Links enden mit ihnen, von: {names}.",
  ],
});

/**
 * Returns the bar with the actions, and the function that builds the checkbox of a row.
 * @param {import("/web/table.js").Table} table
 * @param {import("./resource_types.js").Collection} at
 */
export function selectionTools(table, at) {
  const count = element("span", { role: "status" });
  const refresh = () => {
    const { length } = table.selected();
    [count.textContent, root.hidden] = [say("picked", { count: length }), length === 0];
  };
  /** @type {(verb: string, items: Item[]) => Promise<unknown>} */
  const confirmEnd = async (verb, items) => {
    const owners = new Set();
    let lostCount = 0;
    for (const item of items) {
      const dependents = (await call("GET", `${at.routeOf(item.id)}/dependents`)).items;
      const stopping = dependents.filter((/** @type {Item} */ one) => one.effect !== "continues");
      if (stopping.length > 0) owners.add(at.nameOf(item));
      lostCount += stopping.length;
    }
    const stops = lostCount > 0 ? say("stopsText", { count: lostCount, names: [...owners].join(", ") }) : "";
    return confirm(say(`${verb}Title`, { count: items.length }), `${say("endText")} ${stops}`, say(verb));
  };
  const apply = async (/** @type {string} */ verb) => {
    const items = table.selected();
    if (verb !== "enable" && !(await confirmEnd(verb, items))) return;
    for (const { id } of items) {
      await (verb === "delete" ? at.requests.remove(id) : at.requests.change(id, { enabled: verb === "enable" }));
      table.selection.delete(id);
    }
    refresh();
  };
  const verbs = ["enable", "disable", ...(at.allows("delete") ? ["delete"] : [])];
  const buttons = verbs.map((verb) =>
    button(null, say(verb), () => at.run(() => apply(verb)), { class: "button small" }),
  );
  /** @type {HTMLElement} */
  const root = element("div", { class: "selection-tools", hidden: true }, count, buttons);
  const boxOf = (/** @type {Item} */ item) => {
    const onchange = () => {
      if (!table.selection.delete(item.id)) table.selection.add(item.id);
      refresh();
    };
    const label = say("pick", { name: at.nameOf(item) });
    return element("input", { type: "checkbox", checked: table.selection.has(item.id), "aria-label": label, onchange });
  };
  return { root, refresh, boxOf };
}
