// Field for a folder of this server. It completes names, and says what is there already.

import { post } from "/web/api.js";
import { element } from "/web/dom.js";
import { CONTROLS } from "/web/form_controls.js";
import { join } from "/web/paths.js";
import { wordsOf } from "./resource_words.js";

/** @typedef {import("./resource_types.js").Item} Item */

const say = wordsOf("folder", {
  isMissing: ["This folder does not exist yet.", "Diesen Ordner gibt es noch nicht."],
  holds: [
    "This folder exists, with {count} file.|This folder exists, with {count} files.",
    "Der Ordner existiert, mit {count} Datei.|Der Ordner existiert, mit {count} Dateien.",
  ],
  holdsMany: ["This folder exists, with many files.", "Der Ordner existiert, mit vielen Dateien."],
  matches: [
    "{count} matches the pattern.|{count} match the pattern.",
    "{count} passt zum Muster.|{count} passen zum Muster.",
  ],
});

const DELAY_MS = 300;

/**
 * Returns what a folder contains, in words.
 * @param {string} path
 * @param {string} pattern Pattern for the names of the files; empty for none.
 */
async function describe(path, pattern) {
  const page = await post("/api/list/entries", { path, recursive: true }).catch((error) => error);
  if (!page.items) return page.status === 404 ? say("isMissing") : "";
  if (page.cursor) return say("holdsMany");
  const files = page.items.filter((/** @type {Item} */ { type }) => type === "file");
  const holds = say("holds", { count: files.length });
  // Only the simplest patterns are counted here. The preview of a flow or rule knows all.
  const simple = pattern.split(/\s*,\s*/).filter((one) => /^[^/[\]{}\\?]+$/.test(one));
  if (simple.length === 0 || /[{[]/.test(pattern)) return holds;
  const source = simple.map((one) => one.replace(/[.+^$()|]/g, "\\$&").replace(/\*+/g, ".*")).join("|");
  const expression = new RegExp(`^(?:${source})$`);
  const count = files.filter((/** @type {Item} */ file) => expression.test(file.path.split("/").at(-1))).length;
  return `${holds} ${say("matches", { count })}`;
}

/**
 * Returns the parts of a setting for a folder.
 * @param {import("./resource_types.js").Site} site
 * @param {string} [targetName] Name of the setting that puts the folder on another server.
 * @returns {Partial<import("./resource_types.js").Setting>}
 */
export function folderParts(site, targetName) {
  if (!site.listsFiles) return {};
  let [path, pattern, timer] = ["", "", 0];
  const [note, names] = [element("p", { class: "hint", role: "status" }), element("datalist", {})];
  const show = async () => {
    const [shown, above] = [[path, pattern].join(), path.slice(0, path.lastIndexOf("/")) || "/"];
    const listing = post("/api/list/entries", { path: above }).catch(() => ({ items: [] }));
    const [text, { items }] = await Promise.all([describe(path, pattern), listing]);
    if (shown !== [path, pattern].join()) return;
    note.textContent = text;
    const folders = items.filter((/** @type {Item} */ { type }) => type === "directory").slice(0, 100);
    names.replaceChildren(
      ...folders.map((/** @type {Item} */ { name }) => element("option", { value: join(above, name) })),
    );
  };
  return {
    control: (field, shared) => {
      names.id = `${shared.id}-names`;
      const { node, read } = CONTROLS.text(field, { ...shared, list: names.id });
      /** @param {Item} values */
      const watch = (values) => {
        const wanted = [
          targetName && values[targetName] ? "" : read(),
          field.name === "to.path" ? "" : (values.match ?? ""),
        ];
        if (wanted.join() === [path, pattern].join()) return;
        [path, pattern] = wanted;
        clearTimeout(timer);
        if (path.startsWith("/")) timer = window.setTimeout(show, DELAY_MS);
        else note.textContent = "";
      };
      const write = (/** @type {string} */ text) => (/** @type {HTMLInputElement} */ (node).value = text);
      return { node: element("div", {}, node, names, note), read, write, watch };
    },
  };
}
