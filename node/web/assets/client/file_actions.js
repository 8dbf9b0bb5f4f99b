// What users do with files and directories. Each change reports its result, and can be undone.

import { can, session } from "/web/api.js";
import { askName, choose } from "/web/dialogs.js";
import { element } from "/web/dom.js";
import { reasonOf } from "/web/errors.js";
import * as files from "./file_requests.js";
import { visibleName } from "/web/format.js";
import { chooseDirectory } from "./directory_dialog.js";
import { freeNames, join, nameOf } from "/web/paths.js";
import { t } from "/web/texts.js";
import { showToast } from "/web/toasts.js";

/** Requests at the same time when each entry needs its own. */
const PARALLEL_COUNT = 6;

/** Names entries in a message: one by its name, several by their number. */
function named(entries) {
  return entries.length === 1
    ? t("quoted", { name: visibleName(entries[0].name) })
    : t("items", { count: entries.length });
}

/** Runs a change. If it fails, shows `text` with the reason and returns false. */
async function run(text, change) {
  try {
    await change();
    return true;
  } catch (error) {
    showToast(`${text} ${reasonOf(error)}`, { isError: true });
    return false;
  }
}

/** Changes the files of a listing. `changed(key)` is called after each change, with the entry that is to be shown. */
export class FileActions {
  constructor(listing, changed) {
    Object.assign(this, { listing, changed });
  }

  get directory() {
    return this.listing.directory;
  }

  async #done(changes, key) {
    await this.listing.update(changes);
    this.changed(key);
  }

  async makeDirectory() {
    const save = async (name) => {
      const taken = await files.findTaken(this.directory, [name]);
      if (taken.has(name)) throw new Error(t("nameTaken", { name }));
      await files.makeDirectory(join(this.directory, name)).catch(explain);
      await this.listing.update({ added: [{ name, type: "directory", size: 0, modifiedAt: Date.now() }] });
    };
    const name = await askName(t("newFolder"), { label: t("name"), action: t("create"), save });
    // The dialog has returned the focus to the button.
    if (name) this.changed(name);
  }

  async rename(entry) {
    const { name } = entry;
    const move = async (from, to) => {
      await files.movePaths([{ from: join(this.directory, from), to: join(this.directory, to) }]);
      await this.listing.update({ removed: [from], added: [{ ...entry, name: to }] });
    };
    const save = (to) =>
      move(name, to).catch((error) => {
        if (error.status === 409) throw new Error(t("nameTaken", { name: to }));
        explain(error);
      });
    const renamed = await askName(t("rename"), { label: t("newName"), value: name, action: t("rename"), save });
    if (!renamed || renamed === name) return;
    this.changed(renamed);
    const undo = () => run(t("cannotUndo"), () => move(renamed, name).then(() => this.changed(name)));
    showToast(t("renamed", { name: visibleName(renamed) }), { undo });
  }

  /** Lets the user choose a directory, and moves entries there. */
  async move(entries) {
    const from = this.directory;
    const target = await chooseDirectory(t("moveTitle", { what: named(entries) }), {
      action: t("moveHere"),
      start: from,
      excluded: entries.filter((entry) => entry.type === "directory").map((entry) => join(from, entry.name)),
      canChoose: (path) => path !== from,
    });
    if (target) await this.moveTo(entries, target);
  }

  async moveTo(entries, target) {
    const from = this.directory;
    let moves;
    const isMoved = await run(t("cannotMove", { what: named(entries) }), async () => {
      const names = entries.map((entry) => entry.name);
      const free = freeNames(names, await files.findTaken(target, names));
      moves = names.map((name, index) => ({ from: join(from, name), to: join(target, free[index]) }));
      await files.movePaths(moves);
    });
    if (!isMoved) return;
    await this.#done({ removed: entries.map((entry) => entry.name) });
    const undo = () =>
      run(t("cannotUndo"), async () => {
        await files.movePaths(moves.map((move) => ({ from: move.to, to: move.from })));
        await this.#done({ added: entries });
      });
    showToast(t("moved", { what: named(entries), folder: folderName(target) }), { undo });
  }

  /** Lets the user choose a directory, and copies entries there. */
  async copy(entries) {
    const target = await chooseDirectory(t("copyTitle", { what: named(entries) }), {
      action: t("copyHere"),
      start: this.directory,
      excluded: entries.filter((entry) => entry.type === "directory").map((entry) => join(this.directory, entry.name)),
    });
    if (!target) return;
    const added = [];
    const isCopied = await run(t("cannotCopy", { what: named(entries) }), async () => {
      const names = entries.map((entry) => entry.name);
      const free = freeNames(names, await files.findTaken(target, names));
      added.push(...entries.map((entry, index) => ({ ...entry, name: free[index] })));
      const copies = names.map((name, index) => ({ from: join(this.directory, name), to: join(target, free[index]) }));
      await files.copyPaths(copies);
    });
    if (!isCopied) return;
    if (target === this.directory) await this.#done({ added }, added[0].name);
    const undo = () =>
      run(t("cannotUndo"), async () => {
        await files.removePaths(added.map((entry) => join(target, entry.name)));
        await this.#done({ removed: target === this.directory ? added.map((entry) => entry.name) : [] });
      });
    const text = t("copied", { what: named(entries), folder: folderName(target) });
    showToast(text, { undo: can("file.delete") ? undo : undefined });
  }

  /**
   * Deletes entries. The API does not tell if deleted files stay in the bin, so the page asks before it deletes, until
   * it has found them there once.
   */
  async remove(entries) {
    const binKey = `bin of ${session.name}`;
    if (!localStorage.getItem(binKey)) {
      const title = t("deleteTitle", { what: named(entries) });
      const choices = [{ label: t("delete"), value: true, isDangerous: true }];
      if (!(await choose(title, t("deleteText"), choices))) return;
    }
    const paths = entries.map((entry) => join(this.directory, entry.name));
    const isDeleted = await run(t("cannotDelete", { what: named(entries) }), () => files.removePaths(paths));
    if (!isDeleted) return;
    await this.#done({ removed: entries.map((entry) => entry.name) });
    const found = await findInBin(paths).catch(() => new Map());
    if (found.size > 0) localStorage.setItem(binKey, "keeps");
    const empty = entries.filter((entry) => entry.type === "file" && entry.size === 0);
    const canUndo = found.size + empty.length >= entries.length;
    const undo = () =>
      run(t("cannotUndo"), async () => {
        await inParallel([...found.values()], (id) => files.restoreFromBin(id));
        await restoreEmpty(empty, this.directory);
        await this.#done({ added: entries });
      });
    if (!canUndo) localStorage.removeItem(binKey);
    showToast(t("deleted", { what: named(entries) }), { undo: canUndo ? undo : undefined });
  }

  /** Creates a link for people without an account. */
  async share(entries) {
    const { askForShare } = await import("./share_dialog.js");
    const paths = entries.map((entry) => join(this.directory, entry.name));
    const isDirectory = entries.length === 1 && entries[0].type === "directory";
    await askForShare(t("shareTitle", { what: named(entries) }), paths, isDirectory && can("file.create"));
  }

  /** Downloads one file as it is, and several or a directory as a ZIP archive. */
  async download(entries) {
    await run(t("cannotDownload", { what: named(entries) }), async () => {
      const paths = entries.map((entry) => join(this.directory, entry.name));
      const isFile = entries.length === 1 && entries[0].type === "file";
      const place = entries.length === 1 ? entries[0].name : nameOf(this.directory) || "files";
      const url = isFile ? await files.urlOf(paths[0]) : await files.archiveUrlOf(paths, `${place}.zip`);
      save(url, isFile ? place : `${place}.zip`);
    });
  }
}

/** Lets the browser download a URL. */
function save(url, name) {
  const link = element("a", { href: url, download: name, hidden: true });
  document.body.append(link);
  link.click();
  link.remove();
}

/** Throws an error whose message is for users. */
function explain(error) {
  throw new Error(reasonOf(error));
}

function folderName(path) {
  return visibleName(nameOf(path)) || t("files");
}

/** Returns the IDs of deleted paths in the bin, whose newest entries come first. */
async function findInBin(paths) {
  const wanted = new Set(paths);
  const found = new Map();
  let cursor;
  // Entries that others delete at the same time may stand between them.
  for (let read = 0; read <= paths.length + 500 && found.size < wanted.size; ) {
    const page = await files.binPage(cursor);
    for (const { path, id } of page.items) if (wanted.has(path) && !found.has(path)) found.set(path, id);
    read += page.items.length;
    cursor = page.cursor;
    if (!cursor) break;
  }
  return found;
}

/** The bin keeps no empty files: uploads them again. */
async function restoreEmpty(entries, directory) {
  if (entries.length === 0) return;
  const form = new FormData();
  const mappings = entries.map(({ name, modifiedAt }, index) => {
    form.append(`f${index}`, new Blob([]), "empty");
    return { field: `f${index}`, path: directory, name, modifiedAt };
  });
  form.append("meta", JSON.stringify({ files: mappings }));
  await files.uploadForm(form);
}

export async function inParallel(items, run) {
  const queue = items.values();
  const work = async () => {
    for (const item of queue) await run(item);
  };
  await Promise.all(Array.from({ length: PARALLEL_COUNT }, work));
}
