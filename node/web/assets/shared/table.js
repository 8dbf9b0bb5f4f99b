// Tables of lists that the server returns in pages, and views that keep them current.

import { button, element, iconButton } from "./dom.js";
import { reasonOf } from "./errors.js";
import { formatFullTime, formatNumber, formatTime, visibleName } from "./format.js";
import { icon } from "./icons.js";
import { openMenu } from "./menu.js";
import { addTexts, t } from "./texts.js";
import { showToast } from "./toasts.js";

const REFRESH_MS = 3000;
/** A view waits this many times as long as its requests took, so that long lists do not keep the server busy. */
const PAUSE_FACTOR = 10;
const FILTER_DELAY_MS = 200;
/** Rows that a table shows at first, and that each "Show more" adds. */
const STEP_COUNT = 100;
/** Rows that a reader counts at a glance. */
const UNCOUNTED_MAX_COUNT = 10;

addTexts({ shownOf: ["{part} of {whole} shown", "{part} von {whole} angezeigt"] });

/**
 * Returns the content of a cell with a second, smaller line. Texts may come from clients.
 * @param {any} first
 * @param {any} [second]
 */
export function twoLines(first, second) {
  const shown = (part) => (typeof part === "string" ? visibleName(part) : part);
  return [element("div", {}, shown(first)), second ? element("div", { class: "second" }, shown(second)) : null];
}

/** Returns a word with a coloured dot. `tone` is "good", "warn", "bad" or "idle". */
export function badge(tone, text) {
  return element("span", { class: `badge ${tone}` }, text);
}

export function timeOf(milliseconds) {
  return milliseconds ? element("time", { title: formatFullTime(milliseconds) }, formatTime(milliseconds)) : "–";
}

/** Gives `parent` these children, and keeps those that are equal: they may have the focus or selected text. */
export function updateChildren(parent, children) {
  children.forEach((child, index) => {
    const old = parent.children[index];
    if (!old) parent.append(child);
    else if (!old.isEqualNode(child)) old.replaceWith(child);
  });
  while (parent.children.length > children.length) parent.lastElementChild.remove();
}

export class Table {
  #items = [];
  #rows = new Map();
  #pageCount = 1;
  #shownCount = STEP_COUNT;
  #hasNextPage = false;
  #readCount = 0;
  /** Number of all matching items, if the server tells it. */
  #total;
  #sorters = [];
  /** Keys of the selected rows. */
  selection = new Set();
  /** Field by which the server sorts, after a "-" for the descending order; empty for its default. */
  sort = "";
  /** Is called when the user has changed the filter or the order. */
  arranged = () => {};

  /**
   * `read(pageCount)` returns `{items, cursor}`. A column is `{label, show(item), kind}`; `kind` is "number" or "wide".
   * `actions(item)` returns the items of the menu of a row, and `nameOf(item)` names the row for screen readers.
   * With `isSearched` the server filters, and sorts by the `sort` of a column.
   * @param {{label: string, emptyText: string,
   *   columns: {label: string, show: (item: any) => any, kind?: string, sort?: string}[],
   *   read: (pageCount: number, search: Record<string, string>) => Promise<any>, isSearched?: boolean,
   *   keyOf?: (item: any) => unknown, nameOf?: (item: any) => string,
   *   actions?: (item: any) => any[]}} options
   */
  constructor({ label, columns, read, emptyText, keyOf = (item) => item.id, nameOf, actions, isSearched }) {
    Object.assign(this, { columns, read, emptyText, keyOf, nameOf, actions, isSearched, filter: "" });
    const heads = columns.map(({ label: text, kind, sort }) => {
      const sorter = isSearched && sort && button(null, text, () => this.#sortBy(sort), { class: "sorter" });
      const cell = element("th", { scope: "col", class: kind }, sorter || text);
      if (sorter) this.#sorters.push([sort, cell]);
      return cell;
    });
    if (actions) heads.push(element("th", { scope: "col" }, element("span", { class: "unseen" }, t("actions"))));
    this.body = element("tbody", {});
    const head = element("thead", {}, element("tr", {}, heads));
    this.table = element("table", { "aria-label": label, hidden: true }, head, this.body);
    this.note = element("p", { class: "table-note" }, t("loading"));
    this.more = button(null, t("showMore"), () => this.#showMore(), { class: "link", hidden: true });
    this.count = element("p", { class: "soft table-count", hidden: true });
    this.root = element("div", { class: "table" }, this.table, this.note, this.count, this.more);
  }

  async refresh() {
    const number = (this.#readCount += 1);
    const pageCount = this.filter && !this.isSearched ? Infinity : this.#pageCount;
    const { items, cursor, total } = await this.read(pageCount, { match: this.filter, sort: this.sort });
    // A slow response must not replace that of a later request, which may have another filter.
    if (number !== this.#readCount) return;
    [this.#items, this.#hasNextPage, this.#total] = [items, Boolean(cursor), total];
    this.#show();
  }

  #sortBy(field) {
    this.sort = this.sort === field ? `-${field}` : field;
    this.arranged();
    this.refresh().catch(showError);
  }

  /** Returns the selected items that the table shows. */
  selected() {
    return [...this.#rows].filter(([key]) => this.selection.has(key)).map(([, row]) => row.item);
  }

  #showMore() {
    this.#shownCount += STEP_COUNT;
    if (this.#hasNextPage && this.#items.length < this.#shownCount) this.#pageCount += 1;
    this.refresh().catch(showError);
  }

  /** Returns a field that shows only the rows with a text in one of the `textsOf(item)`. */
  filterField(textsOf) {
    this.matches = (item) => textsOf(item).some((text) => text?.toLowerCase().includes(this.filter));
    let timer;
    const apply = () => {
      this.filter = input.value.trim().toLowerCase();
      this.arranged();
      this.refresh().catch(showError);
    };
    const oninput = () => {
      clearTimeout(timer);
      timer = setTimeout(apply, FILTER_DELAY_MS);
    };
    const input = element("input", { type: "search", placeholder: t("filter"), "aria-label": t("filter"), oninput });
    input.value = this.filter;
    return element("label", { class: "filter" }, icon("search"), input);
  }

  #show() {
    const found = this.filter && !this.isSearched ? this.#items.filter(this.matches) : this.#items;
    const rows = new Map(found.slice(0, this.#shownCount).map((item) => [this.keyOf(item), this.#rowOf(item)]));
    for (const [key, row] of this.#rows) if (!rows.has(key)) row.remove();
    let next = this.body.firstElementChild;
    for (const row of rows.values()) {
      // Moving a row would take the focus from it.
      if (row === next) next = row.nextElementSibling;
      else this.body.insertBefore(row, next);
    }
    this.#rows = rows;
    this.table.hidden = rows.size === 0;
    this.note.hidden = rows.size > 0;
    this.note.textContent = this.filter ? t("nothingMatches") : this.emptyText;
    const total = this.#total ?? (this.#hasNextPage ? 0 : found.length);
    this.count.hidden = total <= UNCOUNTED_MAX_COUNT;
    this.count.textContent = t("shownOf", { part: formatNumber(rows.size), whole: formatNumber(total) });
    for (const [field, cell] of this.#sorters) {
      const order = { [field]: "ascending", [`-${field}`]: "descending" }[this.sort];
      if (order) cell.setAttribute("aria-sort", order);
      else cell.removeAttribute("aria-sort");
    }
    this.more.hidden = found.length <= rows.size && !this.#hasNextPage;
  }

  #rowOf(item) {
    const row = this.#rows.get(this.keyOf(item)) ?? element("tr", {});
    row.item = item;
    const cells = this.columns.map(({ label, show, kind }) =>
      element("td", { class: kind, "data-label": label }, element("div", {}, show(item))),
    );
    if (this.actions) {
      const actionsOf = () => this.actions(row.item).filter(Boolean);
      const open = ({ currentTarget }) => openMenu(currentTarget, actionsOf());
      const label = t("actionsFor", { name: visibleName(this.nameOf(item)) });
      const more = actionsOf().length > 0 && iconButton("more", label, open, { "aria-haspopup": "menu" });
      cells.push(element("td", { class: "more" }, more));
    }
    updateChildren(row, cells);
    return row;
  }
}

function showError(error) {
  showToast(reasonOf(error), { isError: true });
}

/** View with a heading, whose `parts` are refreshed while it is visible. */
export class LiveView {
  #timer;
  #isClosed = false;
  #wake = () => document.hidden || this.refresh();

  /**
   * `tools` stand beside the title. A part has a `root`, and `refresh()` if it shows data of the server.
   * @param {{opener: any, title: string, text?: string, tools?: any[], explain?: (error: any) => string,
   *   parts: {root: any, refresh?: () => unknown}[]}} options
   */
  constructor({ opener, title, text, tools = [], parts, explain = reasonOf }) {
    Object.assign(this, { parts, explain });
    this.heading = element("h1", {}, title);
    this.error = element("p", { class: "banner bad", role: "alert", hidden: true });
    const content = [text && element("p", { class: "soft" }, text), this.error, ...parts.map(({ root }) => root)];
    this.root = element(
      "div",
      { class: "view live-view" },
      element("header", { class: "view-head" }, opener, this.heading, tools),
      // The keyboard must be able to scroll it, also if it has no links.
      element("div", { class: "view-body", tabindex: 0 }, content),
    );
  }

  open() {
    document.addEventListener("visibilitychange", this.#wake);
    return this.refresh();
  }

  close() {
    this.#isClosed = true;
    clearTimeout(this.#timer);
    document.removeEventListener("visibilitychange", this.#wake);
  }

  async refresh() {
    const started = performance.now();
    const results = await Promise.allSettled(this.parts.map((part) => part.refresh?.()));
    const failure = results.find(({ status }) => status === "rejected")?.reason;
    this.error.hidden = !failure;
    const text = failure ? this.explain(failure) : "";
    if (this.error.textContent !== text) this.error.textContent = text;
    clearTimeout(this.#timer);
    const pauseMs = Math.max(REFRESH_MS, PAUSE_FACTOR * (performance.now() - started));
    if (!this.#isClosed) this.#timer = setTimeout(this.#wake, Math.min(pauseMs, PAUSE_FACTOR * REFRESH_MS));
  }

  /** Runs an action of the user, and shows its result or error. */
  async run(action) {
    try {
      await action();
    } catch (error) {
      showToast(this.explain(error), { isError: true });
    }
    await this.refresh();
  }
}
