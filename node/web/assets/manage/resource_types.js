// Types of the descriptions from which the web client and the console build their lists, forms and details.

/** @typedef {Record<string, any>} Item Object as the API returns it. */
/** @typedef {import("/web/form_controls.js").Values} Values */
/** @typedef {import("./collection.js").Collection} Collection */
/** @typedef {{root: any, refresh?: () => unknown}} Part */
/** @typedef {{label: string, show: (item: any) => any, kind?: string, sort?: string}} Column */

/**
 * Setting of a resource. Its texts come from the words of the resource, by `key` or else by `name`.
 * @typedef {object} SettingParts
 * @property {string} name Field of the API; `a.b` is a field of the object `a`.
 * @property {string} [apiName] Field of the API, if settings that exclude each other share one.
 * @property {string} [key]
 * @property {any} [initial] Value of a new item.
 * @property {any[]} [choices] Values of the options, whose labels are in the words.
 * @property {string} [fault] Key of the text for a refused value.
 * @property {boolean} [isSecret] The API never returns it.
 * @property {boolean} [isFormOnly] The details of an item leave it out.
 * @property {any} [usual] The details of an item leave this value out.
 * @property {boolean} [keepsEmpty] An empty text or list is sent as such, not as null.
 * @property {(item: Item) => any} [toForm]
 * @property {(value: any) => any} [toApi]
 * @property {(value: any, item: Item) => any} [show] Returns the value for the details of an item.
 */
/** @typedef {SettingParts & Partial<import("/web/form_controls.js").Field>} Setting */

/**
 * @typedef {object} Action
 * @property {string} icon
 * @property {string} label
 * @property {() => unknown} run
 * @property {boolean} [isMain] The details of an item have a button for it.
 * @property {boolean} [isReading] It changes nothing, so viewers have it too.
 * @property {boolean} [isDangerous]
 */

/**
 * Error of the API that a resource explains.
 * @typedef {object} Fault
 * @property {string} code The `code` of the problem.
 * @property {string} [field] Its `field`, if that matters.
 * @property {string} [setting] Name of the setting at which a form shows the text.
 * @property {string} text Key of the text.
 */

/** @typedef {{tone: "good" | "warn" | "bad" | "idle", text: string, reason?: string | null}} State */

/**
 * Second form for new items. Its words have `open` for its button, and `add`.
 * @typedef {{say: import("./resource_words.js").Words, settings: (at: Collection) => Setting[],
 *   prepare: (body: Values) => Values}} Variant
 */

/**
 * Description of a kind of resource.
 * @typedef {object} Resource
 * @property {string} name Last part of its route and of its address.
 * @property {import("./resource_words.js").Words} say Has `text`, `empty`, `add` and `deleteText`. With
 *   `disableText`, disabling asks first. The lines of `addText` stand above the form of a new item.
 * @property {Variant} [variant]
 * @property {string[]} [uses] Names of the resources that its settings refer to.
 * @property {boolean} [hasStableRelated] Those rarely change, so the form of a new item opens without a request.
 * @property {(item: Item, at: Collection) => string} nameOf
 * @property {(item: Item, at: Collection) => any} [noteOf] Returns the line below the name.
 * @property {(item: Item) => State | undefined} [stateOf] Returns the state of an enabled item, if not "active".
 * @property {boolean} [hasDependents] Its items are users or providers, whose jobs stop with them.
 * @property {boolean} [staysInList] The details of a new item do not open, although it has `sections`.
 * @property {boolean} [hasNoState] Its items are never disabled, and never fail.
 * @property {(item: Item) => boolean} [isFixed] Returns true if the user cannot change an item.
 * @property {(item: Item) => boolean} [isPermanent] Returns true if the user cannot delete an item.
 * @property {(at: Collection) => Action} [importer] Returns a further way to create items.
 * @property {(at: Collection) => Column[]} columns Those after the name and the state.
 * @property {(at: Collection, item?: Item) => (Setting | false | undefined)[]} settings Without `item` for a new one.
 * @property {(body: Values, values: Values, item: Item | undefined, site: Site, at: Collection) => Values} [prepare]
 *   Completes a body.
 * @property {(body: Values, item: Item | undefined, at: Collection, memo: Item) => Promise<any>} [submit] Replaces the
 *   request of its form. `memo` lasts while the form is open.
 * @property {(memo: Item) => Promise<void>} [cleanUp] Runs when its form has closed, whether saved or cancelled.
 * @property {boolean} [hasWideForm]
 * @property {(item: Item, at: Collection) => any} [picture] Returns what stands above the facts of an item.
 * @property {(item: Item) => string | false} [warningOf] Returns what saving or enabling an item may destroy.
 * @property {(before: Item, after: Item, at: Collection) => string | false} [lossOf] Returns what a change may destroy.
 * @property {Fault[]} [faults] Errors for which it has texts of its own.
 * @property {(item: Item, at: Collection) => any[]} [facts] Returns `[label, value]` for what is no setting.
 * @property {(item: Item, at: Collection) => any[]} [actions] Returns each `Action` besides edit, disable and delete.
 * @property {(id: string, at: Collection, current: () => Item | undefined) => Part[]} [sections]
 * @property {(item: Item, at: Collection, body: Values) => unknown} [created]
 * @property {(item: Item, at: Collection, body: Values) => unknown} [changed]
 */

/**
 * @typedef {object} Requests
 * @property {(pageCount: number, search?: Values) => Promise<{items: Item[], cursor?: string | null}>} list
 * @property {(id: string) => Promise<Item>} get
 * @property {(body: Values) => Promise<Item>} create
 * @property {(id: string, body: Values) => Promise<unknown>} change
 * @property {(id: string) => Promise<unknown>} remove
 */

/**
 * Place at which a page shows a resource.
 * @typedef {object} Site
 * @property {string} route Route of the list, such as `/admin/targets`.
 * @property {string} [itemsRoute] Route to which requests for one item append `/ID`, if that is not `route`.
 * @property {string} [importRoute] Route that creates accounts from a spreadsheet.
 * @property {string} [href] Address of the list, to which details append `/ID`. Without it, names are no links.
 * @property {string} [backHref] Address to which the details return, if that is not `href`.
 * @property {boolean} [isOperator] The routes are those of `/admin`.
 * @property {boolean} [isOverview] The route lists the items of all associations, and can change none.
 * @property {boolean} [isReadOnly]
 * @property {boolean} [isSearched] The server filters and sorts the list.
 * @property {boolean} [listsFiles] The user can list folders, so that fields complete their names.
 * @property {string} [historyRoute] Route of the history, to which parameters are appended.
 * @property {(verb: "create" | "update" | "delete") => boolean} [allows]
 * @property {(scope: string) => boolean} [canGrant] All by default.
 * @property {Partial<Requests>} [requests] Replaces those of REST.
 * @property {(items: Item[]) => unknown} [complete] Loads what `columns` and `facts` need.
 * @property {(name: string) => Promise<Item[] | undefined>} [related] Lists a resource in `uses`, if it can.
 * @property {Column[]} [columns] Further ones, after the name.
 * @property {(item: Item) => any[]} [facts] Further ones.
 * @property {(item: Item) => (string | undefined)[]} [textsOf] Further texts for the filter.
 * @property {() => Promise<string>} [clusterVersion] Reads it for the form of a new item.
 * @property {() => any} [connection] Returns host, ports and host keys for the card of an account.
 * @property {(filter: Record<string, string>) => string | false} [historyHref]
 * @property {(error: any) => string} [explain]
 */

export {};
