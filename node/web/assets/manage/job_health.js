// Health of jobs, as the server reports it: the state of one job, and the list of those that need a person.

import { element } from "/web/dom.js";
import { formatTime, visibleName } from "/web/format.js";
import { badge } from "/web/table.js";
import { language } from "/web/texts.js";
import { wordsOf } from "./resource_words.js";
import { box } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {{tone: string, state: string, name: string, cause: string, remedy?: string, since?: number | null,
 *   href?: string, details?: {text: string, name?: string, href?: string}[]}} Trouble */
/** @typedef {(job: Item) => {name: string, href: string}} LinkOf */

const say = wordsOf("health", {
  blocked: ["Needs a decision", "Entscheidung nötig"],
  late: ["Missed", "Verpasst"],
  sinceTime: ["since {time}", "seit {time}"],
  open: ["Open", "Öffnen"],
  openName: ["Open {name}", "{name} öffnen"],
  lastSuccess: ["Last success", "Letzter Erfolg"],
  failingSince: ["Failing since", "Gestört seit"],
  oldestWaiting: ["Oldest work waits since", "Älteste Arbeit wartet seit"],
  owed: ["Not yet delivered", "Noch nicht zugestellt"],
  owedFiles: [
    "{count} file waits since {time}.|{count} files wait, the oldest since {time}.",
    "{count} Datei wartet seit {time}.|{count} Dateien warten, die älteste seit {time}.",
  ],
  waits: ["Waits for the repair.", "Wartet auf die Reparatur."],
  remedy: ["What to do", "Was zu tun ist"],
  remedy_failing: ["", "Beheben Sie die Ursache. Weitere Versuche folgen von selbst."],
  remedy_blocked: ["", "Öffnen Sie den Eintrag, und entscheiden Sie."],
  remedy_stopped: ["", "Beheben Sie die Ursache und aktivieren Sie den Eintrag, oder übernehmen Sie ihn."],
  remedy_target_stopped: ["", "Korrigieren und testen Sie das Ziel. Seine Aufträge laufen dann von selbst weiter."],
  remedy_key: ["", "Verlängern oder ersetzen Sie den Schlüssel."],
  remedy_directory: ["", "Prüfen Sie den Ordner. Korrigieren Sie den Pfad, oder führen Sie den Ablauf erneut aus."],
  remedy_marker: ["", "Bitten Sie den Absender um den Marker, oder löschen Sie die Datei."],
  kind_key: ["OpenPGP key", "OpenPGP-Schlüssel"],
  kind_flow: ["Flow", "Ablauf"],
  kind_expectation: ["Expectation", "Erwartung"],
  kind_webhook: ["Webhook", "Webhook"],
  kind_mirror: ["Mirror", "Spiegel"],
  kind_retention: ["Retention rule", "Aufbewahrungsregel"],
  kind_target: ["Target", "Ziel"],
  kind_provider: ["Directory", "Verzeichnis"],
  kind_backup: ["Backup", "Sicherung"],
  kind_recovery: ["Recovery of lost files", "Wiederherstellung"],
});

/** @type {Record<string, string>} */
const PAGES = { retention: "retention", recovery: "mirrors", backup: "targets" };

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
 * @param {Item} fault
 */
function remedyOf({ subject, state, stage, remedy }) {
  if (!language.startsWith("de")) return sentence(remedy ?? "");
  return say(`remedy_${[`${subject}_${state}`, subject, stage].find((key) => say.has(`remedy_${key}`)) ?? state}`);
}

/**
 * Returns the open faults of a job, the gravest first. An older node reports only one, in the health itself.
 * @param {Item | undefined} health
 * @returns {Item[]}
 */
export function faultsOf(health) {
  if (health?.faults?.length > 0) return health?.faults;
  return hasFault(health) ? [{ ...health, since: health?.failingSince }] : [];
}

/** @param {Item} health */
function owedText({ owed }) {
  if (!owed?.count) return "";
  return owed.oldestAt ? say("owedFiles", { ...owed, time: formatTime(owed.oldestAt) }) : say("fileCount", owed);
}

/**
 * Returns the facts about the health of a job for its details.
 * @param {Item | undefined} health
 */
export function healthFacts(health) {
  if (!health) return [];
  const { lastSuccessAt, failingSince, oldestWaitingAt } = health;
  return [
    hasFault(health) && [say("remedy"), [...new Set(faultsOf(health).map(remedyOf))].join(" ")],
    owedText(health) && [say("owed"), owedText(health)],
    failingSince && [say("failingSince"), formatTime(failingSince)],
    oldestWaitingAt && [say("oldestWaiting"), formatTime(oldestWaitingAt)],
    lastSuccessAt && [say("lastSuccess"), formatTime(lastSuccessAt)],
  ];
}

/**
 * Returns the name and the address of an item of `/jobs`.
 * @param {Item} job
 * @param {string} prefix Beginning of the addresses of the pages.
 */
export function jobLink(job, prefix) {
  const name = say.has(`kind_${kindOf(job)}`) ? say(`kind_${kindOf(job)}`) : job.kind;
  if (["recovery", "backup"].includes(job.kind)) return { name, href: prefix + pageOf(job) };
  return { name: `${name} ${say("quoted", { name: job.description })}`, href: `${prefix}${pageOf(job)}/${job.id}` };
}

/**
 * Returns one trouble for faults that have one cause. Each fault has its `job`, and the first one gives the title.
 * @param {Item[]} faults
 * @param {LinkOf} linkOf
 * @returns {Trouble}
 */
function troubleOf(faults, linkOf) {
  const [first, ...others] = faults;
  const repeatsFirst = (/** @type {Item} */ { state, cause }) =>
    cause === first.cause || (state === "stopped" && first.state === "stopped");
  const waiting = others.map((fault) => {
    const cause = repeatsFirst(fault) ? say("waits") : sentence(fault.cause ?? "");
    return { ...linkOf(fault.job), text: `${cause} ${owedText(fault.job.health)}`.trim() };
  });
  const remedies = (first.state === "stopped" ? [first] : faults).map(remedyOf);
  const times = faults.map(({ since }) => since).filter(Boolean);
  return {
    ...linkOf(first.job),
    tone: "bad",
    state: say(first.job.kind === "expectation" && first.state === "blocked" ? "late" : first.state),
    cause: sentence(first.cause ?? ""),
    details: [{ text: owedText(first.job.health) }, ...waiting].filter(({ text }) => text),
    remedy: [...new Set(remedies)].join(" "),
    since: times.length > 0 ? Math.min(...times) : null,
  };
}

/**
 * Returns a trouble for each fault of the items of `/jobs`. All faults of one target or key are one trouble.
 * @param {Item[]} jobs
 * @param {LinkOf} linkOf
 */
export function jobTroubles(jobs, linkOf) {
  const isShared = (/** @type {Item} */ job) => ["target", "key"].includes(job.kind);
  /** @type {Map<unknown, Item[]>} */
  const groups = new Map();
  for (const job of [...jobs.filter(isShared), ...jobs.filter((one) => !isShared(one))]) {
    for (const fault of faultsOf(job.health)) {
      const id = isShared(job) ? job.id : fault.id;
      const key = id ? `${job.associationKey} ${id}` : fault;
      groups.set(key, [...(groups.get(key) ?? []), { ...fault, job }]);
    }
  }
  return [...groups.values()].map((faults) => troubleOf(faults, linkOf));
}

/** @param {NonNullable<Trouble["details"]>[number]} detail */
function detailLine({ text, name, href }) {
  return element("p", {}, name && [element("a", { href }, visibleName(name)), ": "], visibleName(text));
}

/** Returns a box for troubles, each with its name, cause, age, remedy and a button. */
export function troubleList() {
  return box("ul", "troubles", (/** @type {Trouble} */ { tone, state, name, cause, details, remedy, since, href }) => {
    const age = since && element("span", { class: "soft" }, say("sinceTime", { time: formatTime(since) }));
    const head = element("p", {}, element("strong", {}, visibleName(name)), badge(tone, state), age);
    const lines = [{ text: cause }, ...(details ?? [])].map(detailLine);
    const words = [head, ...lines, remedy && element("p", { class: "soft" }, remedy)];
    const attributes = { class: "button small", href, "aria-label": say("openName", { name: visibleName(name) }) };
    return element("li", { class: tone }, element("div", {}, words), href && element("a", attributes, say("open")));
  });
}
