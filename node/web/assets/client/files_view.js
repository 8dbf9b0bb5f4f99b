// View of a directory: where it is, what one can do, and its entries.

import { call, can, canIn, session } from "/web/api.js";
import { watchDirectory } from "./change_feed.js";
import { announce, button, element, iconButton, isTyping } from "/web/dom.js";
import { listenToDrags } from "./drag_and_drop.js";
import { readDrop, readSelection } from "/web/dropped_files.js";
import { EntryGrid } from "./entry_grid.js";
import { reasonOf } from "/web/errors.js";
import { FileActions } from "./file_actions.js";
import { findEntry } from "./file_requests.js";
import { formatFullTime, formatSize, formatTime, visibleName } from "/web/format.js";
import { icon } from "/web/icons.js";
import { Listing } from "./listing.js";
import { openMenu } from "/web/menu.js";
import { addressOf, historyAddressOf, join, nameOf, parentOf, readAddress, searchAddressOf } from "/web/paths.js";
import { Preview } from "./preview.js";
import { t } from "/web/texts.js";
import { showToast, undoLast } from "/web/toasts.js";
import { startUpload } from "./upload_start.js";

const FILTER_DELAY_MS = 150;
/** A quick response would make placeholders flicker. */
const PLACEHOLDER_DELAY_MS = 250;
const PLACEHOLDER_COUNT = 8;
/** Rows that are read beyond the place to which the user returns, since others may have arrived before it. */
const RETURN_MARGIN_COUNT = 500;
const ORDER_KEY = "order";
const SORTED_FIELDS = ["name", "modifiedAt", "size"];

/** Returns the order that the user has chosen last. */
function readOrder() {
  const [field, direction] = (localStorage.getItem(ORDER_KEY) ?? "").split(" ");
  return { field: SORTED_FIELDS.includes(field) ? field : "name", isDescending: direction === "descending" };
}

/**
 * Returns the paths of the directories that are stored in a bucket, as far as the user may know them.
 * @returns {Promise<Set<string>>}
 */
export async function readBucketPaths() {
  const page = can("mirror.manage") ? await call("GET", "/mirrors").catch(() => null) : null;
  const stored = (page?.items ?? []).filter(({ mode }) => mode === "bucket");
  return new Set(stored.map(({ root, path }) => `${root}/${path}`.replace(/\/+/g, "/")));
}

export class FilesView {
  /** User whose files the view shows. */
  #owner = session.me.id;
  #closing = new AbortController();
  /** Paths of the directories that are stored in a bucket. */
  #bucketPaths = new Set();

  /** `openNavigation` is the button that opens the navigation on small screens. */
  constructor(directory, openNavigation, buckets) {
    /** Result of `readBucketPaths`. */
    this.buckets = buckets;
    this.directory = directory;
    this.listing = new Listing(directory, readOrder());
    this.actions = new FileActions(this.listing, (name) => {
      // The button that had the focus may have gone with the selection.
      if (!name || !this.grid.focusName(name)) this.grid.focusRow();
    });
    this.preview = new Preview({
      closed: () => this.#previewClosed(),
      step: (direction) => this.#step(direction),
      download: (entry) => this.actions.download([entry]),
    });
    this.inputs = [false, true].map((isFolder) => {
      const input = element("input", { type: "file", multiple: true, webkitdirectory: isFolder, hidden: true });
      input.addEventListener("change", () => startUpload(this.#owner, directory, readSelection(input)));
      return input;
    });
    const filter = this.#filterField();
    filter.hidden = !can("file.list");
    this.grid = this.#buildGrid();
    this.toolbar = this.#buildToolbar();
    this.body = element("div", { class: "list-area" }, this.grid.root);
    this.root = element(
      "div",
      { class: "view" },
      element("header", { class: "view-head" }, openNavigation, this.#breadcrumbs(), filter),
      this.toolbar,
      this.body,
      this.inputs,
    );
    this.listing.addEventListener("change", () => this.#showState());
    this.#listen();
  }

  /** Reads the directory and follows its changes. `position` is what `readPosition` has returned on the last visit. */
  async open(position) {
    if (!can("file.list")) return this.#showWithoutList();
    const { listing } = this;
    const { signal } = this.#closing;
    const slow = setTimeout(() => listing.showPlaceholders(PLACEHOLDER_COUNT), PLACEHOLDER_DELAY_MS);
    this.filter.value = listing.filter = position?.filter ?? "";
    await listing.open();
    clearTimeout(slow);
    if (signal.aborted || (await this.#leaveIfFile())) return;
    if (listing.state === "ready") announce(t("folderOpened", { name: this.#title(), count: listing.total }));
    watchDirectory(this.directory, (changes) => listing.update(changes), signal);
    this.#markBuckets();
    // The link that has opened the directory is gone. No row gets the focus, or a held key would open it too.
    if (document.activeElement === document.body) this.grid.root.focus({ preventScroll: true });
    if (position) await this.#returnTo(position).catch(() => {});
    if (!signal.aborted) await this.showFile(readAddress().file);
  }

  async #markBuckets() {
    this.#bucketPaths = await this.buckets;
    if (this.#bucketPaths.size > 0) this.grid.rows.refresh();
  }

  /** Opens the file, and returns true, if the address names a file as the directory. A file lists itself. */
  async #leaveIfFile() {
    const [{ rows }, name, parent] = [this.listing, nameOf(this.directory), parentOf(this.directory)];
    if (rows.length !== 1 || rows[0].name !== name) return false;
    const entry = await findEntry(parent, name, this.#closing.signal).catch(() => null);
    if (entry?.type === "file") location.replace(addressOf(parent, name));
    return entry?.type === "file";
  }

  /** Returns where the user is in the list, by names, since rows may come and go until the return. */
  readPosition() {
    const { rows, filter } = this.listing;
    const top = this.grid.rows.position;
    return { filter, top, topName: rows[Math.floor(top)]?.name, activeName: this.grid.activeRow?.name };
  }

  async #returnTo({ top, topName, activeName }) {
    await this.listing.load(top + RETURN_MARGIN_COUNT);
    if (this.#closing.signal.aborted) return;
    const index = this.listing.rows.findIndex(({ name }) => name === topName);
    this.grid.focusName(activeName);
    this.grid.rows.position = index < 0 || top === 0 ? top : index + (top % 1);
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

  async #filterBy(filter) {
    if (filter === this.listing.filter) return;
    await this.listing.arrange({ filter });
    this.grid.scroller.scrollTop = 0;
    announce(t("itemsFound", { count: this.listing.total }));
  }

  #buildGrid() {
    const sizeOf = ({ type, name, size }) => {
      if (type !== "directory") return formatSize(size);
      return this.#bucketPaths.has(join(this.directory, name)) ? t("inBucket") : "";
    };
    const details = (entry) => [sizeOf(entry), formatTime(entry.modifiedAt)].filter(Boolean).join(" · ");
    const columns = [
      { id: "name", label: t("name"), canSort: true, show: (entry) => this.grid.nameLink(entry, details(entry)) },
      {
        id: "modifiedAt",
        label: t("modified"),
        canSort: true,
        show: ({ modifiedAt }) => element("time", { title: formatFullTime(modifiedAt) }, formatTime(modifiedAt)),
      },
      { id: "size", label: t("size"), canSort: true, show: sizeOf },
    ];
    return new EntryGrid({
      source: this.listing,
      label: t("entriesOf", { name: this.#title() }),
      columns,
      hooks: {
        canDrag: can("file.rename"),
        hrefOf: ({ type, name }) =>
          type === "directory" ? addressOf(join(this.directory, name)) : addressOf(this.directory, name),
        historyOf:
          can("history.read") && (({ name, type }) => historyAddressOf(join(this.directory, name), type === "file")),
        open: (entry) => (location.hash = this.grid.hooks.hrefOf(entry)),
        openMenu: (entries, place) => openMenu(place, this.#menuItems(entries)),
        selectionChanged: () => this.#showToolbar(),
        sort: (order) => {
          localStorage.setItem(ORDER_KEY, `${order.field} ${order.isDescending ? "descending" : "ascending"}`);
          this.listing.arrange({ order });
        },
      },
    });
  }

  /** Returns what one can do with entries, as far as the account may. */
  #operations(entries) {
    const { actions } = this;
    const [first] = entries;
    const may = (/** @type {string} */ right) => canIn(right, this.directory);
    const mayMove = can("file.rename") && (may("rename") || may("delete"));
    const mayRead = entries.every(({ name }) => canIn("download", name ? join(this.directory, name) : this.directory));
    return [
      mayRead && { icon: "download", label: t("download"), run: () => actions.download(entries) },
      can("share.manage") && { icon: "link", label: t("share"), run: () => actions.share(entries) },
      mayMove && { icon: "move", label: t("move"), run: () => actions.move(entries) },
      can("file.create") && mayRead && { icon: "copy", label: t("copy"), run: () => actions.copy(entries) },
      may("rename") &&
        entries.length === 1 && { icon: "rename", label: t("rename"), keys: "F2", run: () => actions.rename(first) },
      may("delete") && {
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
    const { historyOf } = this.grid.hooks;
    const history = { icon: "history", label: t("history"), run: () => (location.hash = historyOf(entry)) };
    const last = operations.at(-1)?.isDangerous ? [null, operations.pop()] : [];
    const form = `#manage/mirrors?${new URLSearchParams({ new: "bucket", path: join(this.directory, entry.name) })}`;
    const store = { icon: "send", label: t("storeInBucket"), run: () => (location.hash = form) };
    const ofOne = [historyOf && history, entry.type === "directory" && can("mirror.manage") && store].filter(Boolean);
    return [...first, ...operations, ...(entries.length === 1 ? ofOne : []), ...last];
  }

  /** Returns the buttons for new entries, and those for the selected ones, which take their place. */
  #buildToolbar() {
    this.count = element("span", { class: "soft count" });
    this.newButtons = this.#newButtons();
    const search = () => (location.hash = searchAddressOf(this.directory, this.filter.value.trim()));
    this.searchButton = button("search", t("searchBelow"), search, { hidden: true });
    const label = t("historyOf", { name: this.#title() });
    const link = { class: "icon-button", href: historyAddressOf(this.directory), title: label, "aria-label": label };
    const history = can("history.read") && element("a", link, icon("history"));
    this.newBar = element("div", { class: "toolbar" }, this.newButtons, this.searchButton, this.count, history);
    this.selectedCount = element("span", { class: "count", role: "status" });
    const operations = this.#operations([{}]).map(({ icon: name, label }) =>
      button(name, label, () => this.#operations(this.grid.selectedRows).find((one) => one.label === label)?.run(), {
        title: label,
      }),
    );
    this.operationButtons = operations;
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
    this.newBar.classList.toggle("filtered", !this.searchButton.hidden);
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
    const possible = this.#operations(this.grid.selectedRows).map(({ label }) => label);
    for (const operation of this.operationButtons) operation.hidden = !possible.includes(operation.title);
  }

  #countText() {
    const { state, total } = this.listing;
    return state === "ready" && total > 0 ? t("items", { count: total }) : "";
  }

  #newButtons() {
    if (!canIn("upload", this.directory)) {
      const text = t(canIn("download", this.directory) ? "readOnly" : "namesOnly");
      return can("file.list") ? [element("span", { class: "soft" }, text)] : [];
    }
    const canCreateFolder = canIn("list", this.directory) && canIn("mkdir", this.directory);
    const choose = (event) =>
      openMenu(event.currentTarget, [
        { icon: "upload", label: t("uploadFiles"), run: () => this.inputs[0].click() },
        { icon: "folderOutline", label: t("uploadFolder"), run: () => this.inputs[1].click() },
      ]);
    return [
      button("upload", t("upload"), choose, { class: "button main", "aria-haspopup": "menu" }),
      canCreateFolder && button("newFolder", t("newFolder"), () => this.actions.makeDirectory()),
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
    const kind = canIn("list", this.directory) ? "empty" : "uploadOnly";
    if (state === "failed") this.message = this.#failure(error);
    else if (filter) this.message = this.#notFound(filter);
    else if (canIn("upload", this.directory)) this.message = this.#invitation(`${kind}Title`, `${kind}Text`);
    else this.message = element("div", { class: "message" }, icon("folderOutline"), element("h2", {}, t("emptyTitle")));
    this.body.append(this.message);
  }

  #showWithoutList() {
    const none = () => element("div", { class: "message" }, icon("key"), element("h2", {}, t("noFileRights")));
    this.grid.root.hidden = true;
    this.body.append(can("file.create") ? this.#invitation("uploadOnlyTitle", "uploadOnlyText") : none());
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
  async showFile(name) {
    if (!name || !can("file.list")) return this.preview.close();
    const { signal } = this.#closing;
    let [entry, problem] = [this.listing.rows.find((one) => one.name === name), null];
    try {
      // The list may be filtered, or not read that far.
      entry ??= await findEntry(this.directory, name, signal);
    } catch (error) {
      if (error.status !== 404) problem = reasonOf(error);
    }
    if (signal.aborted || readAddress().file !== name) return;
    if (entry?.type === "directory") return location.replace(addressOf(join(this.directory, name)));
    if (entry && canIn("download", this.directory)) return this.preview.show(this.directory, entry);
    showToast(problem ?? t(entry ? "reasonRight" : "fileGone", { name: visibleName(name) }), { isError: true });
    if (this.preview.isOpen) this.preview.close();
    else this.#leaveFile();
  }

  /** Takes the file out of the address. A preview that was opened from the list leaves no step in the history. */
  #leaveFile() {
    const { directory, file } = readAddress();
    if (file === undefined || directory !== this.directory) return;
    if (history.state?.isAboveList) history.back();
    else history.replaceState(history.state, "", addressOf(this.directory));
  }

  #previewClosed() {
    if (this.#closing.signal.aborted) return;
    this.#leaveFile();
    this.grid.focusName(this.preview.entry.name);
  }

  #step(direction) {
    const files = this.listing.rows.filter((entry) => entry.type === "file");
    const index = files.findIndex((entry) => entry.name === this.preview.entry.name);
    const next = index >= 0 && files[index + direction];
    if (!next) return;
    history.replaceState(history.state, "", addressOf(this.directory, next.name));
    this.preview.show(this.directory, next);
  }

  #listen() {
    const { signal } = this.#closing;
    document.addEventListener("keydown", (event) => this.#keyPressed(event), { signal });
    listenToDrags({
      listing: this.listing,
      grid: this.grid,
      area: this.body,
      upload: (path, dataTransfer) =>
        readDrop(dataTransfer).then(
          (found) => startUpload(this.#owner, path, found),
          () => showToast(t("dropFailed"), { isError: true }),
        ),
      move: (entries, path) => this.actions.move(entries, path),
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
      F2: () => canIn("rename", this.directory) && targets.length === 1 && this.actions.rename(targets[0]),
      // A key that is held down would delete one neighbour after the other.
      Delete: () =>
        !event.repeat && canIn("delete", this.directory) && targets.length > 0 && this.actions.remove(targets),
      Backspace: () => this.directory !== "/" && (location.hash = addressOf(parentOf(this.directory))),
    }[key];
    if (!run) return;
    event.preventDefault();
    run();
  }
}
