// View of deleted files and directories, which can be restored.

import { can, refreshSession, session } from "/web/api.js";
import { undoAccident } from "/web/bin_undo.js";
import { choose } from "/web/dialogs.js";
import { button, element, iconButton, isTyping } from "/web/dom.js";
import { EntryGrid } from "./entry_grid.js";
import { reasonOf } from "/web/errors.js";
import { binPage, canCreate, findTaken, inParallel, purgeBin, restoreFromBin } from "./file_requests.js";
import { formatFullTime, formatSize, formatTime, visibleName } from "/web/format.js";
import { icon } from "/web/icons.js";
import { openMenu } from "/web/menu.js";
import { addressOf, freeNames, join, nameOf, parentOf } from "/web/paths.js";
import { addTexts, t } from "/web/texts.js";
import { showToast } from "/web/toasts.js";

addTexts({
  unconfirmedIn: ["Unconfirmed upload to {folder}", "Unbestätigter Upload nach {folder}"],
  supersededIn: ["Replaced before delivery, in {folder}", "Vor Zustellung ersetzt, in {folder}"],
  withdrawnIn: ["Deleted before delivery, in {folder}", "Vor Zustellung gelöscht, in {folder}"],
  wasIn: ["Was in", "War in"],
  deletedAt: ["Deleted", "Gelöscht"],
  emptyBin: ["Empty bin", "Papierkorb leeren"],
  emptyBinTitle: ["Empty the bin?", "Papierkorb leeren?"],
  purgeTitle: [
    "Delete {count} item for good?|Delete {count} items for good?",
    "{count} Eintrag endgültig löschen?|{count} Einträge endgültig löschen?",
  ],
  purgeText: ["Nobody can restore it afterwards.", "Danach kann das niemand wiederherstellen."],
  binIsEmpty: ["The bin is empty", "Der Papierkorb ist leer"],
  binIsEmptyText: ["What you delete can be restored here.", "Was Sie löschen, können Sie hier wiederherstellen."],
  restoreTitle: ["Restore “{name}”?", "„{name}“ wiederherstellen?"],
  restoreText: ["It returns to {path}.", "Der Eintrag kommt zurück nach {path}."],
  restored: ["Restored {what}.", "{what} wiederhergestellt."],
  cannotListBin: ["Cannot open the bin", "Der Papierkorb lässt sich nicht öffnen"],
  cannotRestore: ["Cannot restore this.", "Das lässt sich nicht wiederherstellen."],
  cannotPurge: ["Cannot delete this.", "Das lässt sich nicht löschen."],
  binText: [
    "Deleted files stay here for {count} day.|Deleted files stay here for {count} days.",
    "Gelöschte Dateien bleiben {count} Tag hier.|Gelöschte Dateien bleiben {count} Tage hier.",
  ],
  binIsOff: ["This server keeps no deleted files.", "Dieser Server bewahrt gelöschte Dateien nicht auf."],
});

/** Names that a restore tries. Others may take them at the same time. */
const NAME_ATTEMPTS = 20;

const canPurge = () => session.me?.allowPurging !== false;
const canRestore = (/** @type {{path: string, type: string}} */ entry) => canCreate(parentOf(entry.path), [entry]);

/** Restores an entry, and returns its path. If that is taken, the entry gets the next free number. */
async function restoreBeside({ id, path }) {
  const [directory, name] = [parentOf(path), nameOf(path)];
  let [taken, free] = [null, name];
  for (let attempt = 1; ; attempt += 1) {
    try {
      return (await restoreFromBin(id, taken ? join(directory, free) : undefined)).path;
    } catch (error) {
      if (error.status !== 409 || error.is("other-account") || attempt === NAME_ATTEMPTS) throw error;
    }
    taken ??= await findTaken(directory, [name]);
    [free] = freeNames([name], taken.set(free, null));
  }
}

/** Entries of the bin, as far as they were read. */
class BinListing extends EventTarget {
  rows = [];
  state = "loading";
  error = null;
  #cursor = null;
  #reading = null;

  /** The API does not tell the number of entries. A row for the next page stands at the end. */
  get total() {
    return this.rows.length + (this.#cursor ? 1 : 0);
  }

  get isComplete() {
    return !this.#cursor;
  }

  keyOf(entry) {
    return entry.id;
  }

  async open() {
    [this.rows, this.#cursor] = [[], null];
    try {
      await this.#read();
      this.state = "ready";
    } catch (error) {
      [this.state, this.error] = ["failed", error];
    }
    this.dispatchEvent(new Event("change"));
  }

  async #read() {
    const { items, cursor } = await binPage(this.#cursor);
    this.rows.push(...items.map((item) => ({ ...item, name: nameOf(item.path) || "/" })));
    this.#cursor = cursor;
  }

  async load(count) {
    while (this.#cursor && this.rows.length < count) {
      this.#reading ??= this.#read().finally(() => (this.#reading = null));
      await this.#reading;
      this.dispatchEvent(new Event("change"));
    }
  }

  loadAll() {
    return this.load(Infinity);
  }
}

/** Returns the folder in which a deleted entry was, as the breadcrumbs show it. */
function folderOf(path) {
  return [t("files"), ...parentOf(path).split("/").filter(Boolean).map(visibleName)].join(" › ");
}

/**
 * Returns the folder of an entry, and marks an upload that may be incomplete or was never delivered.
 * @param {{path: string, unconfirmed?: boolean, superseded?: boolean, withdrawn?: boolean}} entry
 */
function originOf({ path, unconfirmed, superseded, withdrawn }) {
  if (withdrawn) return t("withdrawnIn", { folder: folderOf(path) });
  if (superseded) return t("supersededIn", { folder: folderOf(path) });
  return unconfirmed ? t("unconfirmedIn", { folder: folderOf(path) }) : folderOf(path);
}

export class BinView {
  constructor(openNavigation) {
    this.listing = new BinListing();
    this.toolbar = element("div", { class: "toolbar" });
    const restoreOne = (entry) => this.#restore([entry]);
    this.grid = new EntryGrid({
      source: this.listing,
      label: t("bin"),
      columns: [
        { id: "name", label: t("name"), show: (entry) => this.grid.nameLink(entry, this.#detailsOf(entry)) },
        { id: "folder", label: t("wasIn"), show: originOf },
        {
          id: "modifiedAt",
          label: t("deletedAt"),
          show: ({ deletedAt }) => element("time", { title: formatFullTime(deletedAt) }, formatTime(deletedAt)),
        },
        { id: "size", label: t("size"), show: ({ size }) => formatSize(size) },
      ],
      hooks: {
        hrefOf: () => "#bin",
        open: (entry) =>
          canRestore(entry) &&
          choose(t("restoreTitle", { name: visibleName(entry.name) }), t("restoreText", { path: entry.path }), [
            { label: t("restore"), value: true },
          ]).then((isWanted) => isWanted && restoreOne(entry)),
        openMenu: (entries, place) => {
          const operations = this.#operations(entries);
          if (operations.length > 0) openMenu(place, operations);
          else showToast(t("reasonRight"));
        },
        selectionChanged: () => this.#showToolbar(),
      },
    });
    this.body = element("div", { class: "list-area" }, this.grid.root);
    this.root = element(
      "div",
      { class: "view bin-view" },
      element("header", { class: "view-head" }, openNavigation, element("h1", {}, t("bin"))),
      this.toolbar,
      this.body,
    );
    this.listing.addEventListener("change", () => this.#showState());
    this.closing = new AbortController();
    document.addEventListener("keydown", (event) => this.#keyPressed(event), this.closing);
  }

  async open() {
    // The operator may have changed the days.
    await Promise.all([this.listing.open(), refreshSession().catch(() => {})]);
    this.#showState();
  }

  close() {
    this.closing.abort();
  }

  #detailsOf(entry) {
    return `${originOf(entry)} · ${formatTime(entry.deletedAt)}`;
  }

  #operations(entries) {
    return [
      entries.every(canRestore) && { icon: "restore", label: t("restore"), run: () => this.#restore(entries) },
      canPurge() && { icon: "bin", label: t("deleteForever"), isDangerous: true, run: () => this.#purge(entries) },
    ].filter(Boolean);
  }

  #showToolbar() {
    const entries = this.grid?.selectedRows ?? [];
    const count = entries.length;
    this.toolbar.classList.toggle("selection", count > 0);
    if (count > 0) {
      this.toolbar.replaceChildren(
        iconButton("close", t("clearSelection"), () => this.grid.clearSelection()),
        element("span", { class: "count", role: "status" }, t("selected", { count })),
        ...this.#operations(entries).map(({ icon: name, label, run }) => button(name, label, run, { title: label })),
      );
      return;
    }
    const empty = canPurge() && this.listing.rows.length > 0 && button("bin", t("emptyBin"), () => this.#purge());
    const mayUndo = can("history.read") && can("file.create") && this.listing.rows.length > 0;
    const undo = mayUndo && button("restore", t("undoAccident"), () => this.#undo());
    const days = session.me?.binDays;
    const note = element("span", { class: "soft" }, days ? t("binText", { count: days }) : t("binIsOff"));
    this.toolbar.replaceChildren(...[empty, undo, note].filter(Boolean));
  }

  #showState() {
    const { state, error, total } = this.listing;
    this.#showToolbar();
    this.message?.remove();
    this.grid.root.hidden = total === 0;
    if (total > 0) return;
    const isFailed = state === "failed";
    this.message = element(
      "div",
      { class: "message" },
      icon(isFailed ? "warning" : "bin"),
      element("h2", {}, t(isFailed ? "cannotListBin" : "binIsEmpty")),
      isFailed && element("p", {}, reasonOf(error)),
      !isFailed && session.me?.binDays > 0 && element("p", {}, t("binIsEmptyText")),
    );
    this.body.append(this.message);
  }

  /** Restores entries. If a name is taken, the restored one gets a number. */
  async #restore(entries) {
    const restored = [];
    try {
      // Entries with one path would compete for the next number. The newest of them gets the name itself.
      const groups = new Map();
      for (const entry of entries) groups.set(entry.path, [...(groups.get(entry.path) ?? []), entry]);
      // Folders come first. An entry that was in one would create it anew, and leave it only a numbered name.
      const levels = [];
      for (const [path, group] of groups) (levels[path.split("/").length] ??= []).push(group);
      for (const level of levels.filter(Boolean)) {
        await inParallel(level, async (group) => {
          for (const entry of group) restored.push(await restoreBeside(entry));
        });
      }
      const where = restored.length === 1 ? restored[0] : t("items", { count: restored.length });
      showToast(t("restored", { what: visibleName(where) }), {
        action: { label: t("show"), run: () => (location.hash = addressOf(parentOf(restored[0]))) },
      });
    } catch (error) {
      showToast(`${t("cannotRestore")} ${reasonOf(error)}`, { isError: true });
    }
    await this.open();
  }

  async #undo() {
    await undoAccident("/bin").catch((error) => {
      showToast(`${t("cannotRestore")} ${reasonOf(error)}`, { isError: true });
    });
    await this.open();
  }

  /** Removes entries for good; without `entries` all. */
  async #purge(entries) {
    const title = entries ? t("purgeTitle", { count: entries.length }) : t("emptyBinTitle");
    const choices = [{ label: t(entries ? "deleteForever" : "emptyBin"), value: true, isDangerous: true }];
    if (!(await choose(title, t("purgeText"), choices))) return;
    try {
      if (entries) await inParallel(entries, ({ id }) => purgeBin(id));
      else await purgeBin();
    } catch (error) {
      showToast(`${t("cannotPurge")} ${reasonOf(error)}`, { isError: true });
    }
    await this.open();
  }

  #keyPressed(event) {
    if (isTyping(event) || document.querySelector("dialog[open]")) return;
    const isAll = (event.ctrlKey || event.metaKey) && event.key === "a";
    const { targets } = this.grid;
    if (isAll) this.grid.selectAll();
    else if (event.key === "Escape") this.grid.clearSelection();
    else if (event.key === "Delete" && targets.length > 0 && canPurge()) this.#purge(targets);
    else return;
    event.preventDefault();
  }
}
