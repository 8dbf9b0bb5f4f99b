// View of deleted files and directories, which can be restored.

import { can } from "/web/api.js";
import { choose } from "/web/dialogs.js";
import { button, element, iconButton, isTyping } from "/web/dom.js";
import { EntryGrid } from "./entry_grid.js";
import { reasonOf } from "/web/errors.js";
import { binPage, purgeBin, restoreFromBin } from "./file_requests.js";
import { formatFullTime, formatSize, formatTime, visibleName } from "/web/format.js";
import { icon } from "/web/icons.js";
import { openMenu } from "/web/menu.js";
import { addressOf, freeNames, join, nameOf, parentOf } from "/web/paths.js";
import { inParallel } from "./file_actions.js";
import { t } from "/web/texts.js";
import { showToast } from "/web/toasts.js";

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
        { id: "folder", label: t("wasIn"), show: ({ path }) => folderOf(path) },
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
          choose(t("restoreTitle", { name: visibleName(entry.name) }), t("restoreText", { path: entry.path }), [
            { label: t("restore"), value: true },
          ]).then((isWanted) => isWanted && restoreOne(entry)),
        openMenu: (entries, place) => openMenu(place, this.#operations(entries)),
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

  open() {
    return this.listing.open();
  }

  close() {
    this.closing.abort();
  }

  #detailsOf({ path, deletedAt }) {
    return `${folderOf(path)} · ${formatTime(deletedAt)}`;
  }

  #operations(entries) {
    return [
      can("file.create") && { icon: "restore", label: t("restore"), run: () => this.#restore(entries) },
      { icon: "bin", label: t("deleteForever"), isDangerous: true, run: () => this.#purge(entries) },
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
    const empty = this.listing.rows.length > 0 && button("bin", t("emptyBin"), () => this.#purge());
    this.toolbar.replaceChildren(...[empty, element("span", { class: "soft" }, t("binText"))].filter(Boolean));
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
      element("p", {}, isFailed ? reasonOf(error) : t("binIsEmptyText")),
    );
    this.body.append(this.message);
  }

  /** Restores entries. If a name is taken, the restored one gets a number. */
  async #restore(entries) {
    const restored = [];
    try {
      await inParallel(entries, async ({ id, path }) => {
        const back = await restoreFromBin(id).catch((error) => {
          if (error.status !== 409) throw error;
          const name = nameOf(path);
          return restoreFromBin(id, join(parentOf(path), freeNames([name], new Set([name]))[0]));
        });
        restored.push(back.path);
      });
      const where = restored.length === 1 ? restored[0] : t("items", { count: restored.length });
      showToast(t("restored", { what: visibleName(where) }), {
        action: { label: t("show"), run: () => (location.hash = addressOf(parentOf(restored[0]))) },
      });
    } catch (error) {
      showToast(`${t("cannotRestore")} ${reasonOf(error)}`, { isError: true });
    }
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
    else if (event.key === "Delete" && targets.length > 0) this.#purge(targets);
    else return;
    event.preventDefault();
  }
}
