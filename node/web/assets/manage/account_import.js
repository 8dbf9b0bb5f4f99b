// Dialog that creates accounts from a spreadsheet. The server reads the file, first for a preview.

import { request } from "/web/api.js";
import { element } from "/web/dom.js";
import { FieldError, showForm } from "/web/form_dialog.js";
import { visibleName } from "/web/format.js";
import { showToast } from "/web/toasts.js";
import { roleName, roleSetting } from "./account_roles.js";
import { wordsOf } from "./resource_words.js";

/** @typedef {import("./resource_types.js").Collection} Collection */
/** @typedef {import("./resource_types.js").Item} Item */

const say = wordsOf("import", {
  open: ["Import", "Importieren"],
  heading: ["Import accounts", "Konten importieren"],
  text: [
    "Save your spreadsheet as CSV, with the heading “username”. Further columns can be email, description, password, " +
      "rsaKey, role and chroot.",
    "Speichern Sie Ihre Tabelle als CSV, mit der Überschrift „username“. Weitere Spalten können email, description, " +
      "password, rsaKey, role und chroot sein.",
  ],
  role: ["Role of the rows without one", "Rolle der Zeilen ohne eigene"],
  file: ["CSV file", "CSV-Datei"],
  preview: ["Preview", "Vorschau"],
  willCreate: ["{count} account will be created.|{count} accounts will be created.", "{count} Konto wird angelegt.|{count} Konten werden angelegt."],
  willSkip: ["{count} exists already.|{count} exist already.", "{count} gibt es schon.|{count} gibt es schon."],
  waiting: [
    "{count} has no password or key, and needs an invitation.|{count} have no password or key, and need an invitation.",
    "{count} hat weder Passwort noch Schlüssel und braucht eine Einladung.|" +
      "{count} haben weder Passwort noch Schlüssel und brauchen eine Einladung.",
  ],
  exists: ["{name}: exists already, and stays as it is", "{name}: gibt es schon und bleibt unverändert"],
  faulty: [
    "Nothing is created until you correct these lines, and choose the file again.",
    "Nichts wird angelegt, bis Sie diese Zeilen korrigieren und die Datei erneut wählen.",
  ],
  line: ["Line {line}: {text}", "Zeile {line}: {text}"],
  created: ["{count} account is created.|{count} accounts are created.", "{count} Konto ist angelegt.|{count} Konten sind angelegt."],
});

/**
 * @param {Collection} at
 * @param {Blob} file
 * @param {string | null} role
 * @param {boolean} dryRun
 * @returns {Promise<{created: Item[], skipped: Item[]}>}
 */
async function send(at, file, role, dryRun) {
  const query = new URLSearchParams({ role: role ?? "", dryRun: String(dryRun) });
  const options = /** @type {any} */ ({ body: file, headers: { "Content-Type": "text/csv" } });
  return (await request("POST", `${at.site.importRoute}?${query}`, options)).json();
}

/**
 * @param {string} tone
 * @param {string} summary
 * @param {{line: number, text: string}[]} lines
 */
function resultOf(tone, summary, lines) {
  const items = lines
    .sort((first, second) => first.line - second.line)
    .map(({ line, text }) => element("li", {}, visibleName(say("line", { line: String(line), text }))));
  const attributes = { class: "rows-box import-lines", tabindex: 0, "aria-label": say("preview") };
  return [element("p", { class: `banner ${tone}` }, summary), ...(items.length > 0 ? [element("ul", attributes, items)] : [])];
}

/**
 * Returns what an import would do, or the faults of its file.
 * @param {Collection} at
 * @param {Blob} file
 * @param {string | null} role
 */
async function previewOf(at, file, role) {
  try {
    const { created, skipped } = await send(at, file, role, true);
    const counts = {
      willCreate: created.length,
      willSkip: skipped.length,
      waiting: created.filter(({ awaitsInvitation }) => awaitsInvitation).length,
    };
    const parts = Object.entries(counts).filter(([key, count]) => count > 0 || key === "willCreate");
    return resultOf("idle", parts.map(([key, count]) => say(key, { count })).join(" "), [
      ...created.map((one) => ({ line: one.line, text: `${one.login}, ${roleName(one.role)}, ${one.chroot}` })),
      ...skipped.map(({ line, username }) => ({ line, text: say("exists", { name: username }) })),
    ]);
  } catch (/** @type {any} */ error) {
    /** @type {Item[]} */
    const faults = error.errors ?? [];
    const lines = faults.map(({ line, detail }) => ({ line, text: detail }));
    return resultOf("bad", faults.length > 0 ? say("faulty") : at.explain(error), lines);
  }
}

/**
 * Returns the control that takes a file, and shows its preview for the chosen role.
 * @param {Collection} at
 * @returns {import("/web/form_controls.js").Control}
 */
function fileControl(at) {
  return (_, shared) => {
    const input = element("input", { ...shared, type: "file", accept: ".csv,.tsv,.txt,text/csv", required: true });
    const preview = element("div", { role: "status" });
    /** @type {{file?: File, role?: string}} */
    let shown = {};
    // Browsers report no change if the user chooses the same file again, after correcting it.
    input.addEventListener("click", () => {
      input.value = "";
      input.dispatchEvent(new Event("input", { bubbles: true }));
    });
    const watch = async (/** @type {Item} */ { file, role }) => {
      if (file === shown.file && role === shown.role) return;
      const wanted = (shown = { file, role });
      const nodes = file ? await previewOf(at, file, role) : [];
      if (shown === wanted) preview.replaceChildren(...nodes);
    };
    return { node: element("div", {}, input, preview), read: () => input.files[0], watch };
  };
}

/**
 * Returns the tool of the list of accounts.
 * @param {Collection} at
 * @returns {import("./resource_types.js").Action}
 */
export function importAction(at) {
  const save = async (/** @type {Item} */ { file, role }) => {
    try {
      return await send(at, file, role, false);
    } catch (/** @type {any} */ error) {
      throw error.errors ? new FieldError("file", say("faulty")) : error;
    }
  };
  const run = async () => {
    await at.readRelated();
    const fields = [
      { ...roleSetting(at), label: say("role"), value: "partner" },
      { name: "file", label: say("file"), control: fileControl(at) },
    ];
    const result = await showForm(say("heading"), { text: say("text"), fields, action: say("create"), save, explain: at.explain });
    if (result) showToast(say("created", { count: result.created.length }));
  };
  return { icon: "upload", label: say("open"), run };
}
