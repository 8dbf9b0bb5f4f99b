// Places of the navigation, and the views that addresses name.

import { failuresView, sessionsView } from "./console_activity.js";
import { ASSOCIATIONS, associationView, associationsSite } from "./console_associations.js";
import { AUTOMATION, overviewSite } from "./console_automation.js";
import { allHistoriesView } from "./console_history.js";
import { linksView } from "./console_links.js";
import { nodeView } from "./console_nodes.js";
import { OPERATORS } from "./console_operators.js";
import { overviewView } from "./console_overview.js";
import { siteAt } from "./console_parts.js";
import { accountSearchView } from "./console_search.js";
import { CONSOLE_WORDS, PROVIDERS } from "/web/providers.js";
import { iconOf } from "/web/resource_titles.js";
import { detailView, listView } from "/web/resource_views.js";
import { TARGETS } from "/web/targets.js";
import { t } from "/web/texts.js";

/**
 * @typedef {import("/web/resource_types.js").Resource} Resource
 * @typedef {{root: HTMLElement, open: () => unknown, close: () => void}} View
 *
 * @typedef {object} Place
 * @property {string} name First part of its addresses.
 * @property {string} icon
 * @property {string} label
 * @property {string} [group]
 * @property {(opener: HTMLElement, query: URLSearchParams) => View} all
 * @property {(opener: HTMLElement, id: string, below: string[]) => View} [one] Shows the item whose ID follows.
 */

/**
 * @param {Resource} resource
 * @param {(resource: Resource) => import("/web/resource_types.js").Site} siteOf Runs late, as it depends on the role.
 * @param {string} icon
 * @returns {Place}
 */
function placeOf(resource, siteOf, icon = iconOf(resource.name)) {
  return {
    name: resource.name,
    icon,
    label: resource.say("title"),
    all: (opener) => listView(opener, resource, siteOf(resource)),
    one: (opener, id) => detailView(opener, resource, siteOf(resource), id),
  };
}

/**
 * @param {string} key Text of the heading.
 * @param {Place[]} places
 */
function group(key, places) {
  return places.map((place) => ({ ...place, group: t(key) }));
}

const ownSite = (/** @type {Resource} */ { name }) => siteAt(name);
/** Operators have no details, and the API cannot change one. */
const operatorsSite = () => siteAt("operators", { href: undefined, allows: (verb) => verb !== "update" });
const operators = { ...placeOf(OPERATORS, operatorsSite, "key"), one: undefined };
/** People who log in to the console own no jobs. */
const providers = placeOf({ ...PROVIDERS, hasDependents: false, say: CONSOLE_WORDS }, ownSite);

/** @type {Place[]} */
export const PLACES = [
  { name: "overview", icon: "overview", label: t("overview"), all: overviewView, one: nodeView },
  ...group("customersGroup", [
    { ...placeOf(ASSOCIATIONS, associationsSite, "people"), one: associationView },
    { name: "accounts", icon: "person", label: t("accounts"), all: accountSearchView },
    { name: "links", icon: "link", label: t("shareLinks"), all: linksView },
  ]),
  ...group("activityGroup", [
    { name: "history", icon: "history", label: t("history"), all: allHistoriesView },
    { name: "sessions", icon: "activity", label: t("sessions"), all: sessionsView },
    { name: "failures", icon: "warning", label: t("failures"), all: failuresView },
  ]),
  ...group(
    "automationGroup",
    AUTOMATION.map((resource) => placeOf(resource, overviewSite)),
  ),
  ...group("serverGroup", [placeOf(TARGETS, ownSite), operators, providers]),
];

/**
 * Returns the place of an address, and the function that builds its view.
 * @param {string} hash
 * @returns {{place: Place, build: (opener: HTMLElement) => View}}
 */
export function placeAt(hash) {
  // Other text from a link must not become part of the route of a request.
  const [, path = "", query] = /^#([\w/-]+)(?:\?(.*))?$/.exec(hash) ?? [];
  const [name, id, ...below] = path.replace(/^nodes\//, "overview/").split("/");
  const place = PLACES.find((one) => one.name === name);
  if (!place) return { place: PLACES[0], build: overviewView };
  const { all, one } = place;
  return { place, build: (opener) => (id && one ? one(opener, id, below) : all(opener, new URLSearchParams(query))) };
}
