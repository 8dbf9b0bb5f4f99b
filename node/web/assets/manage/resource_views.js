// List and details of any resource, built from its description.

import { button, element, iconButton } from "/web/dom.js";
import { formatTime } from "/web/format.js";
import { icon } from "/web/icons.js";
import { openMenu } from "/web/menu.js";
import { LiveView, Table, badge, twoLines, updateChildren } from "/web/table.js";
import { Collection } from "./collection.js";
import { faultsOf, healthFacts } from "./job_health.js";
import { factsOf } from "./resource_settings.js";
import { common } from "./resource_words.js";
import { selectionTools } from "./selection_tools.js";
import { authorName, banners, box, facts, remark, section } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Resource} Resource */
/** @typedef {import("./resource_types.js").Site} Site */

/**
 * Returns the table of a collection, and the tools that filter it and add to it.
 * @param {Collection} at
 * @param {string} buttonClass
 * @param {URLSearchParams} [query] Filter and order from the address, which then keeps them.
 */
function listOf(at, buttonClass, query) {
  const { resource, site } = at;
  const hrefOf = (/** @type {Item} */ item) => `${site.href}/${item.id}`;
  /** @param {Item} item */
  const nameCell = (item) => {
    const name = site.href ? element("a", { href: hrefOf(item) }, at.nameOf(item)) : at.nameOf(item);
    const lines = twoLines(name, resource.noteOf?.(item, at));
    return selection
      ? element("div", { class: "picked-name" }, selection.boxOf(item), element("div", {}, lines))
      : lines;
  };
  /** @param {Item} item */
  const stateCell = (item) => {
    const { tone, text, reason } = at.stateOf(item);
    return twoLines(badge(tone, text), remark(reason));
  };
  const table = new Table({
    label: resource.say("title"),
    read: (pageCount, search) => at.list(pageCount, search).finally(() => adder && (adder.disabled = false)),
    isSearched: site.isSearched,
    emptyText: resource.say("empty"),
    nameOf: (item) => at.nameOf(item),
    columns: [
      { label: common("name"), kind: "wide", show: nameCell, sort: "username" },
      ...(site.columns ?? []),
      ...(resource.hasNoState ? [] : [{ label: common("state"), show: stateCell }]),
      ...resource.columns(at),
    ],
    actions: (item) => at.actionsOf(item),
  });
  /** @type {ReturnType<typeof selectionTools> | undefined} */
  const selection = site.isSearched && at.allows("update") ? selectionTools(table, at) : undefined;
  if (query) {
    Object.assign(table, { filter: query.get("filter") ?? "", sort: query.get("sort") ?? "" });
    table.arranged = () => {
      const kept = Object.entries({ filter: table.filter, sort: table.sort }).filter(([, value]) => value);
      const address = `${site.href}?${new URLSearchParams(kept)}`.replace(/\?$/, "");
      if (table.root.isConnected) history.replaceState(history.state, "", address);
    };
  }
  /** @param {Item} [proposed] */
  const add = async (proposed, form = at) => {
    const address = location.hash;
    const item = await form.add(proposed);
    // In a long list the new item would be out of sight.
    if (item && site.isSearched && !table.count.hidden) {
      Object.assign(table, { filter: "", sort: "-id" });
      /** @type {HTMLInputElement} */ (filter.querySelector("input")).value = "";
      table.arranged();
    }
    // The sections show whether the new item works.
    const opens = resource.sections && !resource.staysInList;
    if (item && opens && site.href && location.hash === address) location.hash = hrefOf(item);
  };
  const filter = table.filterField((/** @type {Item} */ item) => [
    at.nameOf(item),
    ...[item.description, item.path, item.login, item.chroot, item.url, item.accessKey],
    ...(site.textsOf?.(item) ?? []),
  ]);
  const adder =
    at.allows("create") && button("plus", resource.say("add"), () => at.run(() => add()), { class: buttonClass });
  const { variant } = resource;
  /** @param {Item} [proposed] */
  const addVariant = (proposed) => add(proposed, new Collection({ ...resource, ...variant }, site));
  const variantAdder = adder && variant && button("plus", variant.say("open"), () => at.run(addVariant));
  // Its form offers the related items that the list reads.
  if (adder) adder.disabled = resource.hasStableRelated === true;
  const action = adder && resource.importer?.(at);
  const importer = action && button(action.icon, action.label, () => at.run(action.run));
  return { table, tools: [filter, variantAdder, importer, adder], selection, add, addVariant };
}

/**
 * Returns the list of a resource as a section of another view.
 * @param {Resource} resource
 * @param {Site} site
 * @param {() => Promise<void>} refresh Refreshes that view.
 */
export function listSection(resource, site, refresh) {
  const at = new Collection(resource, site);
  at.refresh = refresh;
  const { table, tools } = listOf(at, "button small");
  return section(resource.say("title"), table, ...tools);
}

/**
 * Returns the view that lists a resource.
 * @param {HTMLElement} opener
 * @param {Resource} resource
 * @param {Site} site
 * @param {URLSearchParams} [query]
 */
export function listView(opener, resource, site, query) {
  const at = new Collection(resource, site);
  const { table, tools, selection, add, addVariant } = listOf(at, "button main", query);
  const [title, text] = [resource.say("title"), resource.say("text")];
  const view = new LiveView({
    opener,
    title,
    text,
    tools,
    parts: selection ? [selection, table] : [table],
    explain: at.explain,
  });
  view.root.classList.add("resource-view");
  at.refresh = () => view.refresh();
  const role = query?.get("new");
  if (role && at.allows("create")) {
    history.replaceState(history.state, "", site.href);
    if (resource.variant) at.run(() => addVariant({ path: query?.get("path") }));
    else at.run(() => add(role === "partner" ? { role } : {}));
  }
  return view;
}

/**
 * Returns the buttons of the main actions, and one that opens a menu of the others.
 * @param {() => import("./resource_types.js").Action[]} actionsOf Is called at each click, as buttons outlast states.
 */
function actionButtons(actionsOf) {
  const others = () => actionsOf().filter(({ isMain }) => !isMain);
  const run = (/** @type {string} */ wanted) => actionsOf().find(({ label }) => label === wanted);
  const buttons = actionsOf()
    .filter(({ isMain }) => isMain)
    .map(({ icon: name, label }) => button(name, label, () => run(label)?.run()));
  const open = (/** @type {Event} */ { currentTarget }) => openMenu(currentTarget, others());
  if (others().length > 0) buttons.push(iconButton("more", common("moreActions"), open, { "aria-haspopup": "menu" }));
  return buttons;
}

/** @param {Item} item */
function creationOf({ createdAt, createdBy }) {
  const time = formatTime(createdAt);
  return [common("created"), createdBy ? common("timeBy", { time, name: authorName(createdBy) }) : time];
}

/**
 * Returns the view of one item.
 * @param {HTMLElement} opener
 * @param {Resource} resource
 * @param {Site} site
 * @param {string} id
 */
export function detailView(opener, resource, site, id) {
  const at = new Collection(resource, site);
  const [warnings, details, tools] = [banners(), facts(), element("div", { class: "tools" })];
  const picture = box("div", null, (node) => node);
  /** @type {Item | undefined} */
  let current;
  const sections = resource.sections?.(id, at, () => current) ?? [];
  const sectionsRoot = element("div", { class: "sections", hidden: true }, ...sections.map(({ root }) => root));
  const refresh = async () => {
    const item = (current = await at.get(id));
    const { tone, text, reason } = at.stateOf(item);
    view.heading.textContent = at.nameOf(item);
    updateChildren(
      tools,
      actionButtons(() => at.actionsOf(current ?? item)),
    );
    const faults = faultsOf(item.status?.health);
    warnings.show([
      reason && [tone, reason],
      ...faults.map(({ cause }) => faults.length > 1 && cause !== reason && ["bad", cause]),
      ...(item.warnings ?? []).map((/** @type {string} */ warning) => ["warn", warning]),
      item.managedBy && ["idle", common("managedBy", { name: item.managedBy })],
    ]);
    picture.show([resource.picture?.(item, at)]);
    details.show([
      !resource.hasNoState && [common("state"), badge(tone, text)],
      ...healthFacts(item.status?.health),
      ...(site.facts?.(item) ?? []),
      ...(resource.facts?.(item, at) ?? []),
      ...factsOf(at.settingsOf(item), resource.say, item),
      item.root && item.root !== "/" && !item.accessKey && [common("root"), item.root],
      item.createdAt && creationOf(item),
    ]);
    sectionsRoot.hidden = sections.length === 0;
    await Promise.all(sections.map((part) => part.refresh?.()));
  };
  const label = common("backTo", { name: resource.say("title") });
  const attributes = { class: "icon-button back", href: site.backHref ?? site.href, title: label, "aria-label": label };
  const view = new LiveView({
    opener: [opener, element("a", attributes, icon("left"))],
    title: resource.say("title"),
    tools: [tools],
    parts: [warnings, picture, { root: details.root, refresh }, { root: sectionsRoot }],
    explain: at.explain,
  });
  view.root.classList.add("resource-view");
  at.refresh = () => view.refresh();
  return view;
}
