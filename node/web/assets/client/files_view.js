// View of a directory: where it is, what one can do, and its entries.

import { can } from "/web/api.js";
import { watchDirectory } from "./change_feed.js";
import { announce, button, element, iconButton, isTyping } from "/web/dom.js";
import { listenToDrags } from "./drag_and_drop.js";
import { readDrop, readSelection } from "/web/dropped_files.js";
import { EntryGrid } from "./entry_grid.js";
import { reasonOf } from "/web/errors.js";
import { FileActions } from "./file_actions.js";
import { formatFullTime, formatSize, formatTime, visibleName } from "/web/format.js";
import { icon } from "/web/icons.js";
import { Listing } from "./listing.js";
import { openMenu } from "/web/menu.js";
import { addressOf, join, nameOf, parentOf } from "/web/paths.js";
import { Preview } from "./preview.js";
import { t } from "/web/texts.js";
import { showToast, undoLast } from "/web/toasts.js";
import { startUpload } from "./upload_start.js";

const FILTER_DELAY_MS = 150;
/** A quick response would make placeholders flicker. */
const PLACEHOLDER_DELAY_MS = 250;
const PLACEHOLDER_COUNT = 8;

export class FilesView {
  #closing = new AbortController();

  /** `openNavigation` is the button that opens the navigation on small screens. */
  constructor(directory, openNavigation) {
    this.directory = directory;
    this.listing = new Listing(directory);
    this.actions = new FileActions(this.listing, (key) => {
      // The button that had the focus may have gone with the selection.
      if (!key || !this.grid.focusKey(key)) this.grid.focusRow();
    });
    this.preview = new Preview({
      closed: () => this.#previewClosed(),
      step: (direction) => this.#step(direction),
      download: (entry) => this.actions.download([entry]),
    });
    this.inputs = [false, true].map((isFolder) => {
      const input = element("input", { type: "file", multiple: true, webkitdirectory: isFolder, hidden: true });
      input.addEventListener("change", () => this.#upload(this.directory, readSelection(input)));
      return input;
    });
    this.grid = this.#buildGrid();
    this.toolbar = this.#buildToolbar();
    this.body = element("div", { class: "list-area" }, this.grid.root);
    this.root = element(
      "div",
      { class: "view" },
      element("header", { class: "view-head" }, openNavigation, this.#breadcrumbs(), this.#filterField()),
      this.toolbar,
      this.body,
      this.inputs,
    );
    this.listing.addEventListener("change", () => this.#showState());
    this.#listen();
  }

  /** Reads the directory and follows its changes. */
  async open(file) {
    const slow = setTimeout(() => this.listing.showPlaceholders(PLACEHOLDER_COUNT), PLACEHOLDER_DELAY_MS);
    await this.listing.open();
    clearTimeout(slow);
    const { state, total } = this.listing;
    if (state === "ready") announce(t("folderOpened", { name: this.#title(), count: total }));
    this.showFile(file);
    watchDirectory(this.directory, (changes) => this.listing.update(changes), this.#closing.signal);
  }

  close() {
    this.#closing.abort();
    this.listing.close();
    this.preview.close();
  }

  #title() {
    return visibleName(nameOf(this.directory)) || t("files");
  }

  #breadcrumbs() {
    const names = this.directory.split("/").filter(Boolean);
    const links = ["", ...names].map((name, index) => {
      const path = `/${names.slice(0, index).join("/")}`;
      const text = visibleName(name) || t("files");
      const isLast = index === names.length;
      const link = isLast
        ? element("h1", { "aria-current": "page", title: text }, text)
        : element("a", { href: addressOf(path), "data-path": path, title: text }, text);
      return element("li", {}, link, !isLast && icon("right"));
    });
    const list = element("ol", {}, links);
    requestAnimationFrame(() => (list.scrollLeft = list.scrollWidth));
    return element("nav", { class: "breadcrumbs", "aria-label": t("path") }, list);
  }

  #filterField() {
    let timer;
    this.filter = element("input", {
      type: "search",
      placeholder: t("filter"),
      "aria-label": t("filterLabel"),
      "aria-keyshortcuts": "/",
      autocomplete: "off",
      spellcheck: "false",
      oninput: () => {
        clearTimeout(timer);
        timer = setTimeout(() => this.#filterBy(this.filter.value.trim()), FILTER_DELAY_MS);
      },
      onkeydown: (event) => {
        if (event.key === "Escape") this.#filterBy((this.filter.value = ""));
        if (event.key === "Escape" || event.key === "ArrowDown" || event.key === "Enter") this.grid.focusRow(0);
        else return;
        event.preventDefault();
        event.stopPropagation();
      },
    });
    const hint = element("kbd", { "aria-hidden": "true" }, "/");
    return element("label", { class: "filter" }, icon("search"), this.filter, hint);
  }

  /** Searches this directory and all below it, first for the text of the filter. */
  async #search() {
    // Most visits do not need this dialog.
    const { showSearch } = await import("./search_dialog.js");
    await showSearch(this.directory, this.#title(), this.filter.value.trim());
  }

  async #filterBy(filter) {
    if (filter === this.listing.filter) return;
    await this.listing.arrange({ filter });
    this.grid.scroller.scrollTop = 0;
    announce(t("itemsFound", { count: this.listing.total }));
  }

  #buildGrid() {
    const details = (entry) =>
      entry.type === "directory"
        ? formatTime(entry.modifiedAt)
        : `${formatSize(entry.size)} · ${formatTime(entry.modifiedAt)}`;
    const columns = [
      { id: "name", label: t("name"), canSort: true, show: (entry) => this.grid.nameLink(entry, details(entry)) },
      {
        id: "modifiedAt",
        label: t("modified"),
        canSort: true,
        show: ({ modifiedAt }) => element("time", { title: formatFullTime(modifiedAt) }, formatTime(modifiedAt)),
      },
      {
        id: "size",
        label: t("size"),
        canSort: true,
        show: ({ type, size }) => (type === "directory" ? "" : formatSize(size)),
      },
    ];
    return new EntryGrid({
      source: this.listing,
      label: t("entriesOf", { name: this.#title() }),
      columns,
      hooks: {
        canDrag: can("file.rename"),
        hrefOf: ({ type, name }) =>
          type === "directory" ? addressOf(join(this.directory, name)) : addressOf(this.directory, name),
        open: (entry) => (location.hash = this.grid.hooks.hrefOf(entry)),
        openMenu: (entries, place) => openMenu(place, this.#menuItems(entries)),
        selectionChanged: () => this.#showToolbar(),
        sort: (order) => this.listing.arrange({ order }),
      },
    });
  }

  /** Returns what one can do with entries, as far as the account may. */
  #operations(entries) {
    const { actions } = this;
    const [first] = entries;
    return [
      can("file.read") && { icon: "download", label: t("download"), run: () => actions.download(entries) },
      can("share.manage") && { icon: "link", label: t("share"), run: () => actions.share(entries) },
      can("file.rename") && { icon: "move", label: t("move"), run: () => actions.move(entries) },
      can("file.create") && can("file.read") && { icon: "copy", label: t("copy"), run: () => actions.copy(entries) },
      can("file.rename") &&
        entries.length === 1 && { icon: "rename", label: t("rename"), keys: "F2", run: () => actions.rename(first) },
      can("file.delete") && {
        icon: "bin",
        label: t("delete"),
        keys: t("deleteKey"),
        isDangerous: true,
        run: () => actions.remove(entries),
      },
    ].filter(Boolean);
  }

  #menuItems(entries) {
    const operations = this.#operations(entries);
    const [entry] = entries;
    const open = { icon: entry.type === "directory" ? "folderOutline" : "eye", label: t("open") };
    const first = entries.length === 1 ? [{ ...open, run: () => this.grid.hooks.open(entry) }] : [];
    const last = operations.at(-1)?.isDangerous ? [null, operations.pop()] : [];
    return [...first, ...operations, ...last];
  }

  /** Returns the buttons for new entries, and those for the selected ones, which take their place. */
  #buildToolbar() {
    this.count = element("span", { class: "soft count" });
    this.newButtons = this.#newButtons();
    this.searchButton = button("search", t("searchBelow"), () => this.#search(), { hidden: true });
    this.newBar = element("div", { class: "toolbar" }, this.newButtons, this.searchButton, this.count);
    this.selectedCount = element("span", { class: "count", role: "status" });
    const operations = this.#operations([null]).map(({ icon: name, label }) =>
      button(name, label, () => this.#operations(this.grid.selectedRows).find((one) => one.label === label).run(), {
        title: label,
      }),
    );
    this.renameButton = operations.find(({ title }) => title === t("rename"));
    const clear = iconButton("close", t("clearSelection"), () => this.grid.clearSelection());
    this.selectionBar = element("div", { class: "toolbar selection" }, clear, this.selectedCount, operations);
    this.selectionBar.hidden = true;
    return [this.newBar, this.selectionBar];
  }

  #showToolbar() {
    const count = this.grid?.selected.size ?? 0;
    this.count.textContent = this.#countText();
    // A phone has no room for all of them.
    this.searchButton.hidden = !this.listing.filter || !can("file.list");
    for (const other of this.newButtons) other.hidden = !this.searchButton.hidden;
    const hadFocus = this.selectionBar.contains(document.activeElement);
    this.newBar.hidden = count > 0;
    this.selectionBar.hidden = count === 0;
    if (count === 0) {
      if (hadFocus) this.grid.focusRow();
      return;
    }
    const bytes = this.grid.selectedRows.reduce((sum, { size }) => sum + size, 0);
    const size = element("span", { class: "wide-only" }, bytes > 0 ? ` · ${formatSize(bytes)}` : "");
    this.selectedCount.replaceChildren(t("selected", { count }), size);
    if (this.renameButton) this.renameButton.hidden = count > 1;
  }

  #countText() {
    const { state, total } = this.listing;
    return state === "ready" && total > 0 ? t("items", { count: total }) : "";
  }

  #newButtons() {
    if (!can("file.create")) return [element("span", { class: "soft" }, t("readOnly"))];
    const choose = (event) =>
      openMenu(event.currentTarget, [
        { icon: "upload", label: t("uploadFiles"), run: () => this.inputs[0].click() },
        { icon: "folderOutline", label: t("uploadFolder"), run: () => this.inputs[1].click() },
      ]);
    return [
      button("upload", t("upload"), choose, { class: "button main", "aria-haspopup": "menu" }),
      can("file.list") && button("newFolder", t("newFolder"), () => this.actions.makeDirectory()),
    ].filter(Boolean);
  }

  /** Shows the list, or why there is none. */
  #showState() {
    const { state, error, total, filter } = this.listing;
    this.#showToolbar();
    this.message?.remove();
    this.message = null;
    const isEmpty = state === "failed" || total === 0;
    this.grid.root.hidden = isEmpty;
    if (!isEmpty) return;
    const isUploadOnly = state === "failed" && error.status === 403;
    if (isUploadOnly) this.message = this.#invitation("uploadOnlyTitle", "uploadOnlyText");
    else if (state === "failed") this.message = this.#failure(error);
    else if (filter) this.message = this.#notFound(filter);
    else if (can("file.create")) this.message = this.#invitation("emptyTitle", "emptyText");
    else this.message = element("div", { class: "message" }, icon("folderOutline"), element("h2", {}, t("emptyTitle")));
    this.body.append(this.message);
  }

  #invitation(title, text) {
    return element(
      "div",
      { class: "message" },
      element("div", { class: "drop-sign" }, icon("upload")),
      element("h2", {}, t(title)),
      element("p", {}, t(text)),
      element(
        "div",
        { class: "buttons" },
        button("upload", t("uploadFiles"), () => this.inputs[0].click()),
        button("folderOutline", t("uploadFolder"), () => this.inputs[1].click()),
      ),
    );
  }

  #failure(error) {
    const isGone = error.status === 404;
    return element(
      "div",
      { class: "message", role: "alert" },
      icon(isGone ? "folderOutline" : "warning"),
      element("h2", {}, t(isGone ? "folderGone" : "cannotList")),
      !isGone && element("p", {}, reasonOf(error)),
      element(
        "div",
        { class: "buttons" },
        isGone && this.directory !== "/"
          ? element("a", { class: "button", href: addressOf(parentOf(this.directory)) }, t("openParent"))
          : button("restore", t("tryAgain"), () => this.listing.open()),
      ),
    );
  }

  #notFound(filter) {
    const clear = () => {
      this.filter.value = "";
      this.#filterBy("");
      this.filter.focus();
    };
    return element(
      "div",
      { class: "message" },
      icon("search"),
      element("h2", {}, t("nothingFound", { text: filter })),
      element("p", {}, t("filterIsLocal")),
      element("div", { class: "buttons" }, button(null, t("clearFilter"), clear)),
    );
  }

  /** Shows a file of the directory, or the list if `name` is undefined. */
  showFile(name) {
    const entry = name && this.listing.rows.find((one) => one.name === name && one.type === "file");
    if (entry) this.preview.show(this.directory, entry);
    else if (this.preview.isOpen) this.preview.close();
  }

  #previewClosed() {
    const name = this.preview.entry.name;
    if (location.hash.includes("?view=")) history.replaceState(null, "", addressOf(this.directory));
    if (!this.#closing.signal.aborted) this.grid.focusKey(name);
  }

  #step(direction) {
    const files = this.listing.rows.filter((entry) => entry.type === "file");
    const next = files[files.findIndex((entry) => entry.name === this.preview.entry.name) + direction];
    if (!next) return;
    history.replaceState(null, "", addressOf(this.directory, next.name));
    this.preview.show(this.directory, next);
  }

  #upload(directory, selection) {
    startUpload(directory, selection).catch((error) =>
      showToast(`${t("cannotUpload")} ${reasonOf(error)}`, { isError: true }),
    );
  }

  #listen() {
    const { signal } = this.#closing;
    document.addEventListener("keydown", (event) => this.#keyPressed(event), { signal });
    listenToDrags({
      listing: this.listing,
      grid: this.grid,
      area: this.body,
      upload: async (path, dataTransfer) => this.#upload(path, await readDrop(dataTransfer)),
      move: (entries, path) => this.actions.moveTo(entries, path),
      signal,
    });
  }

  #keyPressed(event) {
    if (isTyping(event) || document.querySelector("dialog[open], [popover]:popover-open:not(.side)")) return;
    const targets = this.grid.targets;
    const isCommand = event.ctrlKey || event.metaKey;
    const key = isCommand ? `Ctrl+${event.key.toLowerCase()}` : event.key;
    const run = {
      "/": () => this.filter.select(),
      Escape: () => this.grid.clearSelection(),
      "Ctrl+a": () => this.grid.selectAll(),
      "Ctrl+z": undoLast,
      F2: () => can("file.rename") && targets.length === 1 && this.actions.rename(targets[0]),
      Delete: () => can("file.delete") && targets.length > 0 && this.actions.remove(targets),
      Backspace: () => this.directory !== "/" && (location.hash = addressOf(parentOf(this.directory))),
    }[key];
    if (!run) return;
    event.preventDefault();
    run();
  }
}
