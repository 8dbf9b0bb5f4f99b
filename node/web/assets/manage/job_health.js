// Health of jobs, as the server reports it: the state of one job, and the list of those that need a person.

import { element } from "/web/dom.js";
import { formatTime, visibleName } from "/web/format.js";
import { badge } from "/web/table.js";
import { language } from "/web/texts.js";
import { wordsOf } from "./resource_words.js";
import { box } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {{tone: string, state: string, name: string, cause: string, remedy?: string, since?: number | null,
 *   href?: string}} Trouble */

const say = wordsOf("health", {
  blocked: ["Needs a decision", "Entscheidung nötig"],
  late: ["Missed", "Verpasst"],
  sinceTime: ["since {time}", "seit {time}"],
  open: ["Open", "Öffnen"],
  openName: ["Open {name}", "{name} öffnen"],
  lastSuccess: ["Last success", "Letzter Erfolg"],
  failingSince: ["Failing since", "Gestört seit"],
  oldestWaiting: ["Oldest work waits since", "Älteste Arbeit wartet seit"],
  remedy: ["What to do", "Was zu tun ist"],
  remedy_failing: ["", "Beheben Sie die Ursache. Weitere Versuche folgen von selbst."],
  remedy_blocked: ["", "Öffnen Sie den Eintrag, und entscheiden Sie."],
  remedy_stopped: ["", "Beheben Sie die Ursache und aktivieren Sie den Eintrag, oder übernehmen Sie ihn."],
  kind_flow: ["Flow", "Ablauf"],
  kind_expectation: ["Expectation", "Erwartung"],
  kind_webhook: ["Webhook", "Webhook"],
  kind_mirror: ["Mirror", "Spiegel"],
  kind_retention: ["Retention rule", "Aufbewahrungsregel"],
  kind_target: ["Target", "Ziel"],
  kind_recovery: ["Recovery of lost files", "Wiederherstellung"],
});

/** @type {Record<string, string>} */
const PAGES = { retention: "retention", recovery: "mirrors" };

const kindOf = (/** @type {Item} */ job) => job.kind.split(" ")[0];

/**
 * Returns the name of the page that lists a job's kind.
 * @param {Item} job
 */
export function pageOf(job) {
  return PAGES[kindOf(job)] ?? `${kindOf(job)}s`;
}

/** @param {Item | undefined} health */
export function hasFault(health) {
  return ["failing", "blocked", "stopped"].includes(health?.state);
}

/**
 * Returns a text of the server as a sentence.
 * @param {string} text
 */
export function sentence(text) {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
}

/**
 * Returns the remedy. The server describes it in English.
 * @param {Item} health
 */
function remedyOf({ state, remedy }) {
  return language.startsWith("de") ? say(`remedy_${state}`) : sentence(remedy ?? "");
}

/**
 * Returns the facts about the health of a job for its details.
 * @param {Item | undefined} health
 */
export function healthFacts(health) {
  if (!health) return [];
  const { lastSuccessAt, failingSince, oldestWaitingAt } = health;
  return [
    hasFault(health) && [say("remedy"), remedyOf(health)],
    failingSince && [say("failingSince"), formatTime(failingSince)],
    oldestWaitingAt && [say("oldestWaiting"), formatTime(oldestWaitingAt)],
    lastSuccessAt && [say("lastSuccess"), formatTime(lastSuccessAt)],
  ];
}

/**
 * Returns an item of `/jobs` that has a fault as a trouble.
 * @param {Item} job
 * @param {string} prefix Beginning of the addresses of the pages.
 * @returns {Trouble}
 */
export function troubleOf(job, prefix) {
  const { health, description, id } = job;
  const [kind, isRecovery] = [kindOf(job), job.kind === "recovery"];
  const name = say.has(`kind_${kind}`) ? say(`kind_${kind}`) : job.kind;
  return {
    tone: "bad",
    state: say(kind === "expectation" && health.state === "blocked" ? "late" : health.state),
    name: isRecovery ? name : `${name} ${say("quoted", { name: description })}`,
    cause: sentence(health.cause ?? ""),
    remedy: remedyOf(health),
    since: health.failingSince,
    href: `${prefix}${pageOf(job)}${isRecovery ? "" : `/${id}`}`,
  };
}

/** Returns a box for troubles, each with its name, cause, age, remedy and a button. */
export function troubleList() {
  return box("ul", "troubles", (/** @type {Trouble} */ { tone, state, name, cause, remedy, since, href }) => {
    const age = since && element("span", { class: "soft" }, say("sinceTime", { time: formatTime(since) }));
    const head = element("p", {}, element("strong", {}, visibleName(name)), badge(tone, state), age);
    const words = [head, element("p", {}, visibleName(cause)), remedy && element("p", { class: "soft" }, remedy)];
    const attributes = { class: "button small", href, "aria-label": say("openName", { name: visibleName(name) }) };
    return element("li", { class: tone }, element("div", {}, words), href && element("a", attributes, say("open")));
  });
}
