// Routes and rights with which the web client shows the descriptions of resources.

import { call, can, readPages, session } from "/web/api.js";
import { detailView, listView } from "./resource_views.js";

/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Site} Site */
/** @typedef {{root: HTMLElement, open: () => unknown, close: () => void}} View */

/** @type {Record<string, () => Promise<import("./resource_types.js").Resource>>} */
const DESCRIPTIONS = {
  accounts: async () => (await import("./accounts.js")).ACCOUNTS,
  roles: async () => (await import("./roles.js")).ROLES,
  users: async () => (await import("./api_keys.js")).API_KEYS,
  providers: async () => (await import("./providers.js")).PROVIDERS,
  flows: async () => (await import("./flows.js")).FLOWS,
  expectations: async () => (await import("./expectations.js")).EXPECTATIONS,
  webhooks: async () => (await import("./webhooks.js")).WEBHOOKS,
  mirrors: async () => (await import("./mirrors.js")).MIRRORS,
  retention: async () => (await import("./retention.js")).RETENTION,
  targets: async () => (await import("./targets.js")).TARGETS,
  keys: async () => (await import("./pgp_keys.js")).PGP_KEYS,
};

/** @type {Record<string, string>} */
const RELATED_SCOPES = {
  accounts: "ftpaccount.list",
  roles: "ftpaccount.list ftpaccount.create",
  targets: "target.manage",
  keys: "key.manage",
  flows: "flow.manage",
  expectations: "expectation.manage",
};

/**
 * @param {number} pageCount
 * @param {Record<string, string>} search
 */
function listAccounts(pageCount, search = {}) {
  const query = new URLSearchParams(Object.entries(search).filter(([, value]) => value));
  return readPages(`/ftpaccounts/search${query.size > 0 ? `?${query}` : ""}`, pageCount);
}

/** @param {string} name */
async function listRelated(name) {
  if (!RELATED_SCOPES[name].split(" ").some(can)) return undefined;
  return name === "accounts" ? call("GET", "/ftpaccounts") : (await readPages(`/${name}`, Infinity)).items;
}

/** @param {string} id */
async function getAccount(id) {
  const detailed = can("ftpaccount.get") && call("GET", `/ftpaccounts/id/${id}`);
  const [{ items }, details] = await Promise.all([listAccounts(1, { id }), detailed]);
  if (items.length === 0) throw Object.assign(new Error(`no account ${id}`), { status: 404 });
  return { ...items[0], ...details };
}

/**
 * The routes of accounts are older than those of other resources, and have another form.
 * @type {Partial<Site>}
 */
const ACCOUNT_SITE = {
  itemsRoute: "/ftpaccounts/id",
  importRoute: "/ftpaccounts/import",
  isSearched: true,
  allows: (verb) => can(`ftpaccount.${verb}`),
  requests: {
    list: listAccounts,
    get: getAccount,
    create: (body) => call("POST", "/ftpaccounts/create", body),
    change: (id, body) => call("PATCH", "/ftpaccounts", { ...body, id }),
    remove: (id) => call("DELETE", `/ftpaccounts/id/${id}`),
  },
  connection: () => session.me.connection,
  clusterVersion: async () => (await call("GET", "/me")).clusterVersion,
};

/** The routes of roles take the name in place of the ID. */
const byName = (/** @type {Item} */ role) => ({ ...role, id: role.name });

/** @type {Partial<Site>} */
const ROLE_SITE = {
  requests: {
    list: async () => ({ items: (await call("GET", "/roles")).items.map(byName) }),
    get: async (name) => byName(await call("GET", `/roles/${name}`)),
  },
};

/**
 * @param {string} name
 * @returns {Site}
 */
function siteOf(name) {
  return {
    route: `/${name}`,
    href: `#manage/${name}`,
    canGrant: can,
    historyRoute: can("history.read") ? "/history?" : undefined,
    listsFiles: can("file.list"),
    related: listRelated,
    historyHref: (filter) => can("history.read") && `#manage/history?${new URLSearchParams(filter)}`,
    ...(name === "accounts" && ACCOUNT_SITE),
    ...(name === "roles" && ROLE_SITE),
  };
}

/**
 * Loads a page, and returns the function that builds its view.
 * @param {string} name
 * @returns {Promise<(opener: HTMLElement, id: string | undefined, query: URLSearchParams) => View>}
 */
export async function loadPage(name) {
  const site = siteOf(name);
  if (name === "overview") return (await import("./overview.js")).overviewView;
  if (name === "history") {
    const { historyView } = await import("./history_view.js");
    return (opener, _, query) =>
      historyView(opener, { route: site.route, href: `#manage/${name}`, pagesHref: "#manage/" }, query);
  }
  if (name === "brands") {
    const { brandView } = await import("./brand_view.js");
    return (opener) => brandView(opener, site);
  }
  const resource = await DESCRIPTIONS[name]();
  return (opener, id, query) => (id ? detailView(opener, resource, site, id) : listView(opener, resource, site, query));
}
