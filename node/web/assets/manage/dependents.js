// Question before an account, API key or provider is changed, disabled or deleted: what would stop, and who takes it over.

import { call } from "/web/api.js";
import { footer, showDialog } from "/web/dialogs.js";
import { button, element } from "/web/dom.js";
import { visibleName } from "/web/format.js";
import { wordsOf } from "./resource_words.js";
import { confirm } from "./view_parts.js";

/**
 * @typedef {object} Dependent
 * @property {string} kind
 * @property {string | null} id
 * @property {string | null} description
 * @property {"stops" | "ends" | "continues"} effect
 * @property {boolean} canTakeOver
 */

const say = wordsOf("dependents", {
  stops: ["These stop, unless they are taken over:", "Diese halten an, wenn niemand sie übernimmt:"],
  ends: ["These stop working:", "Diese funktionieren nicht mehr:"],
  continues: ["These were set up by it and stay. Check them:", "Diese stammen von ihm und bleiben. Prüfen Sie sie:"],
  takeOverFirst: ["Take over, then: {label}", "Übernehmen, dann: {label}"],
  needsRights: ["you lack the rights to take it over", "Ihnen fehlen die Rechte zur Übernahme"],
  more: ["{count} more", "{count} weitere"],
  flow: ["Flow", "Ablauf"],
  expectation: ["Expectation", "Erwartung"],
  mirror: ["Mirror", "Spiegel"],
  "retention rule": ["Retention rule", "Aufbewahrungsregel"],
  target: ["Target", "Ziel"],
  webhook: ["Webhook", "Webhook"],
  "share link": ["Shared link", "Geteilter Link"],
  provider: ["Login provider", "Anmeldeanbieter"],
  "API user": ["API key", "API-Schlüssel"],
  invitation: ["Open invitation", "Offene Einladung"],
  changeText: ["It takes away rights that jobs need.", "Sie entzieht Rechte, die Aufgaben brauchen."],
});

/** Lines of one list. A person may have thousands of links. */
const SHOWN_MAX_COUNT = 10;
/** Statuses with which the change itself will be refused, or with which an older node refuses its preview. */
const NO_PREVIEW = [400, 403, 404, 405, 409];

/** @param {Dependent} dependent */
function lineOf({ kind, id, description, effect, canTakeOver }) {
  const name = description || id;
  const note = effect === "stops" && !canTakeOver ? ` (${say("needsRights")})` : "";
  return element("li", {}, visibleName(`${say.has(kind) ? say(kind) : kind}${name ? `: ${name}` : ""}${note}`));
}

/** @type {(items: Dependent[], effect: string) => HTMLElement[]} */
function listOf(items, effect) {
  const own = items.filter((item) => item.effect === effect);
  const more = own.length > SHOWN_MAX_COUNT && element("li", {}, say("more", { count: own.length - SHOWN_MAX_COUNT }));
  const list = element("ul", {}, own.slice(0, SHOWN_MAX_COUNT).map(lineOf), more);
  return own.length === 0 ? [] : [element("p", {}, say(effect)), list];
}

/**
 * Lists dependents, and returns "takeOver", "plain", or undefined if the user cancels.
 * @type {(items: Dependent[], title: string, text: string, label: string) => Promise<string | undefined>}
 */
function ask(items, title, text, label) {
  return showDialog(title, "dialog", (/** @type {(answer?: string) => void} */ close) => {
    const takeOver = button(null, say("takeOverFirst", { label }), () => close("takeOver"), { class: "button main" });
    const plain = button(null, label, () => close("plain"), { class: "button dangerous" });
    const end = footer(close, plain, items.some(({ canTakeOver }) => canTakeOver) && takeOver);
    end.firstChild.autofocus = true;
    return [element("p", {}, text), ...["stops", "ends", "continues"].flatMap((effect) => listOf(items, effect)), end];
  });
}

/**
 * Works like `confirm`, and lists what depends on the user at a route. Takes its jobs over if the user wants that.
 * @param {string} route
 * @param {string} title
 * @param {string} text
 * @param {string} label
 */
export async function confirmWithDependents(route, title, text, label) {
  /** @type {{items: Dependent[]}} */
  const { items } = await call("GET", `${route}/dependents`);
  if (items.length === 0) return confirm(title, text, label);
  const answer = await ask(items, title, text, label);
  if (answer === "takeOver") await call("POST", `${route}/dependents/take-over`, {});
  return Boolean(answer);
}

/**
 * Returns true if a change of the user at a route stops no job, or is wanted anyway. Offers to take those jobs over.
 * @param {string} route
 * @param {object} change
 */
export async function confirmChange(route, change) {
  /** @type {{items: Dependent[]}} */
  const { items } = await call("POST", `${route}/dependents`, change).catch((error) =>
    NO_PREVIEW.includes(error.status) ? { items: [] } : Promise.reject(error),
  );
  if (items.length === 0) return true;
  const answer = await ask(items, say("lossTitle"), say("changeText"), say("save"));
  const ids = items.filter(({ canTakeOver }) => canTakeOver).map(({ id }) => id);
  if (answer === "takeOver") await call("POST", `${route}/dependents/take-over`, { ids });
  return Boolean(answer);
}
