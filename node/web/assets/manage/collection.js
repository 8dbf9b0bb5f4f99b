// Items of a resource at a site: their requests, their state, and what the user can do with them.

import { call, readPages } from "/web/api.js";
import { FieldError, showForm } from "/web/form_dialog.js";
import { visibleName } from "/web/format.js";
import { showToast } from "/web/toasts.js";
import { confirmChange, confirmWithDependents } from "./dependents.js";
import { hasFault } from "./job_health.js";
import { explainFault, placeFault } from "./resource_faults.js";
import { bodyOf, fieldOf } from "./resource_settings.js";
import { common } from "./resource_words.js";
import { confirm } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Action} Action */
/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Values} Values */

export class Collection {
  /**
   * Items of the resources that the settings refer to, as far as the user may list them.
   * @type {Record<string, Item[] | undefined>}
   */
  related = {};
  /**
   * Decides what the form of a new item may propose.
   * @type {string | undefined}
   */
  clusterVersion;
  /** Shows the present state of the server. The view that has the collection replaces it. */
  refresh = async () => {};

  /**
   * @param {import("./resource_types.js").Resource} resource
   * @param {import("./resource_types.js").Site} site
   */
  constructor(resource, site) {
    this.resource = resource;
    this.site = site;
    /** @type {import("./resource_types.js").Requests} */
    this.requests = {
      list: (pageCount) => readPages(site.route, pageCount),
      get: (id) => call("GET", this.routeOf(id)),
      create: (body) => call("POST", site.route, body),
      change: (id, body) => call("PATCH", this.routeOf(id), body),
      remove: (id) => call("DELETE", this.routeOf(id)),
      ...site.requests,
    };
  }

  /** @param {string} id */
  routeOf(id) {
    return `${this.site.itemsRoute ?? this.site.route}/${encodeURIComponent(id)}`;
  }

  /** @param {Item} item */
  nameOf(item) {
    return visibleName(this.resource.nameOf(item, this));
  }

  /** @param {any} error */
  explain = (error) => explainFault(error, this.resource, this.site.explain);

  /** @param {"create" | "update" | "delete"} verb */
  allows(verb) {
    const { isReadOnly, isOverview, allows } = this.site;
    return !isReadOnly && !isOverview && (allows?.(verb) ?? true);
  }

  /** Reads the items of the resources that the settings refer to. */
  async readRelated() {
    const read = async (/** @type {string} */ name) => (this.related[name] = await this.site.related?.(name));
    await Promise.all((this.resource.uses ?? []).map(read));
  }

  /**
   * @param {number} pageCount
   * @param {Values} [search]
   */
  async list(pageCount, search) {
    const [page] = await Promise.all([this.requests.list(pageCount, search), this.readRelated()]);
    await this.site.complete?.(page.items);
    return page;
  }

  /** @param {string} id */
  async get(id) {
    const [item] = await Promise.all([this.requests.get(id), this.readRelated()]);
    await this.site.complete?.([item]);
    return item;
  }

  /**
   * @param {Item} item
   * @returns {import("./resource_types.js").State}
   */
  stateOf(item) {
    const reason = item.disabledReason ?? (item.enabled && item.status?.stoppedReason);
    if (reason) return { tone: "bad", text: common("stopped"), reason };
    if (item.enabled === false) return { tone: "idle", text: common("disabled") };
    const [health, own] = [item.status?.health, this.resource.stateOf?.(item)];
    // The words of a resource are more exact, but only the server knows all faults.
    if (hasFault(health) && (!own || own.tone === "good" || own.tone === "idle")) {
      return { tone: "bad", text: common(health.state === "stopped" ? "stopped" : "failing"), reason: health.cause };
    }
    // Green means that it works, which only a success shows.
    return own ?? { tone: health && !health.lastSuccessAt ? "idle" : "good", text: common("active") };
  }

  /** @param {Item} [item] */
  settingsOf(item) {
    return this.resource.settings(this, item).flatMap((setting) => setting || []);
  }

  /**
   * Runs an action of the user, and shows its error or result.
   * @param {() => unknown} action
   */
  async run(action) {
    try {
      await action();
    } catch (error) {
      showToast(this.explain(error), { isError: true });
    }
    await this.refresh();
  }

  /**
   * Returns false if an item would destroy something, and the user does not want that.
   * @param {Item} item
   * @param {string} label
   * @param {Item} [before] The item before a change.
   */
  async #accepts(item, label, before) {
    const warning = item.enabled !== false && this.resource.warningOf?.(item);
    const text = [warning, before && this.resource.lossOf?.(before, item, this)].filter(Boolean).join(" ");
    const title = warning ? this.resource.say("warningTitle") : common("lossTitle");
    return !text || Boolean(await confirm(title, visibleName(text), label));
  }

  /**
   * Shows the form of an item, or of a new one. Returns what was sent and the response, or undefined.
   * @param {Item} [item]
   * @param {Values} [proposed]
   * @returns {Promise<{body: Values, response: any} | undefined>}
   */
  async #showForm(item, proposed = {}) {
    const { say, prepare, submit, cleanUp, hasWideForm, hasDependents } = this.resource;
    const settings = this.settingsOf(item).map((one) =>
      one.name in proposed ? { ...one, initial: proposed[one.name] } : one,
    );
    const memo = {};
    /** @param {Values} body */
    const send = (body) => (item ? this.requests.change(item.id, body) : this.requests.create(body));
    /** @type {(values: Values, changed: Values) => Promise<unknown>} */
    const save = async (values, changed) => {
      const plain = bodyOf(settings, values, changed, item);
      const body = prepare?.(plain, values, item, this.site, this) ?? plain;
      const isWanted =
        (await this.#accepts({ ...item, ...body }, common("save"), item)) &&
        (!item || !hasDependents || (await confirmChange(this.routeOf(item.id), body)));
      if (!isWanted) throw new FieldError("", common("notSaved"));
      try {
        return { body, response: await (submit ? submit(body, item, this, memo) : send(body)) };
      } catch (error) {
        const shown = settings.filter(({ name }) => name in values);
        throw placeFault(error, this.resource, shown);
      }
    };
    /** @type {Promise<unknown>} */
    let saving = Promise.resolve();
    const saved = await showForm(item ? this.nameOf(item) : say("add"), {
      points: !item && say.has("addText") ? say("addText").split("\n") : undefined,
      fields: settings.map((setting) => fieldOf(setting, say, item)),
      action: common(item ? "save" : "create"),
      explain: this.explain,
      isWide: hasWideForm,
      save: (values, changed) => (saving = save(values, changed)),
    });
    // The user can close the form while its requests still run.
    if (cleanUp) await saving.catch(() => {}).then(() => cleanUp(memo));
    return saved;
  }

  /**
   * Lets the user create an item, and returns it.
   * @param {Values} [proposed] First values of some settings.
   */
  async add(proposed) {
    this.clusterVersion = await this.site.clusterVersion?.();
    const { hasStableRelated, uses = [] } = this.resource;
    if (!hasStableRelated || !uses.every((name) => name in this.related)) await this.readRelated();
    const saved = await this.#showForm(undefined, proposed);
    if (!saved) return undefined;
    this.refresh();
    await this.resource.created?.(saved.response, this, saved.body);
    return /** @type {Item} */ (saved.response);
  }

  /** @param {Item} listed */
  async edit({ id }) {
    // Lists omit some fields, and may be seconds old.
    const item = await this.get(id);
    const saved = await this.#showForm(item);
    if (!saved) return;
    this.refresh();
    showToast(common("saved"));
    await this.resource.changed?.({ ...item, ...saved.body }, this, saved.body);
  }

  /**
   * Returns true if the user wants to disable or delete an item.
   * @param {Item} item
   * @param {string} title
   * @param {"disable" | "delete"} verb
   */
  #confirmEnd(item, title, verb) {
    const { say, hasDependents } = this.resource;
    const texts = /** @type {const} */ ([title, say(`${verb}Text`), verb === "delete" ? common(verb) : say(verb)]);
    return hasDependents ? confirmWithDependents(this.routeOf(item.id), ...texts) : confirm(...texts);
  }

  /** @param {Item} item */
  async #toggle(item) {
    const { say } = this.resource;
    const title = common("disableTitle", { what: common("quoted", { name: this.nameOf(item) }) });
    if (item.enabled && say.has("disableText") && !(await this.#confirmEnd(item, title, "disable"))) return;
    if (!item.enabled && !(await this.#accepts({ ...item, enabled: true }, say("enable")))) return;
    await this.requests.change(item.id, { enabled: !item.enabled });
  }

  /** @param {Item} item */
  async #remove(item) {
    const what = common("quoted", { name: this.nameOf(item) });
    if (!(await this.#confirmEnd(item, common("deleteTitle", { what }), "delete"))) return;
    await this.requests.remove(item.id);
    const { href, backHref } = this.site;
    if (href && location.hash === `${href}/${item.id}`) location.replace(backHref ?? href);
  }

  /**
   * Returns what the user can do with an item.
   * @param {Item} item
   * @returns {Action[]}
   */
  actionsOf(item) {
    const isOwn = !this.resource.isFixed?.(item);
    const canChange = isOwn && this.allows("update");
    const canDelete = isOwn && this.allows("delete") && !this.resource.isPermanent?.(item);
    const isStopped = item.enabled && item.status?.stoppedReason;
    const [icon, verb] = item.enabled ? ["pause", "disable"] : ["resume", "enable"];
    const takeOver = () => this.#toggle({ ...item, enabled: false });
    /** @type {Action[]} */
    const all = [
      canChange && { icon: "rename", label: common("edit"), isMain: true, run: () => this.edit(item) },
      ...(this.resource.actions?.(item, this) ?? []),
      canChange && isStopped && { icon: "resume", label: common("takeOver"), run: takeOver },
      canChange && "enabled" in item && { icon, label: common(verb), run: () => this.#toggle(item) },
      canDelete && { icon: "bin", label: common("delete"), isDangerous: true, run: () => this.#remove(item) },
    ].filter(Boolean);
    return all
      .filter(({ isReading }) => isReading || !(this.site.isReadOnly || this.site.isOverview))
      .map((action) => ({ ...action, run: () => this.run(action.run) }));
  }
}
