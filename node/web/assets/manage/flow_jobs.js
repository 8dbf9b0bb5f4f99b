// Jobs of a flow, and the decisions about those that have failed or are uncertain.

import { call, readPages } from "/web/api.js";
import { button } from "/web/dom.js";
import { formatSize, formatTime, visibleName } from "/web/format.js";
import { Table, badge, timeOf, twoLines } from "/web/table.js";
import { wordsOf } from "./resource_words.js";
import { confirm, rowsSection, section } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Item} Item */

const say = wordsOf("jobs", {
  jobs: ["Open jobs", "Offene Aufträge"],
  empty: ["No file is waiting.", "Keine Datei wartet."],
  finished: ["Finished jobs", "Erledigte Aufträge"],
  noneFinished: ["No job has finished yet.", "Noch ist kein Auftrag erledigt."],
  retryAll: ["Retry all", "Alle wiederholen"],
  waiting: ["Waiting", "Wartet"],
  running: ["Running", "Läuft"],
  failed: ["Failed", "Gescheitert"],
  uncertain: ["Uncertain", "Ungewiss"],
  movedTo: ["Moved to {path}", "Verschoben nach {path}"],
  retry: ["Try again", "Erneut versuchen"],
  resend: ["It has not arrived: send again", "Nicht angekommen: erneut senden"],
  resendLabel: ["Send again", "Erneut senden"],
  resendTitle: ["Send {name} again?", "{name} erneut senden?"],
  resendText: [
    "The partner may have this file already, and would then get it twice. Ask there first.",
    "Der Partner hat diese Datei vielleicht schon und bekäme sie dann doppelt. Fragen Sie zuerst dort nach.",
  ],
  held: ["{size}, an earlier version", "{size}, eine frühere Version"],
  arrived: ["It has arrived", "Angekommen"],
  arrivedTitle: ["Has {name} arrived?", "Ist {name} angekommen?"],
  arrivedText: [
    "The file then counts as delivered, and the history records your confirmation.",
    "Die Datei gilt dann als zugestellt, und der Verlauf vermerkt Ihre Bestätigung.",
  ],
  giveUpHeldText: [
    "A newer file has replaced this version. The flow will not deliver this version.",
    "Eine neuere Datei hat diese Version ersetzt. Der Ablauf stellt diese Version nicht mehr zu.",
  ],
  allArrived: ["All uncertain files have arrived", "Alle ungewissen Dateien sind angekommen"],
  resendAll: ["Send all uncertain files again", "Alle ungewissen Dateien erneut senden"],
  giveUpAll: ["Give up all uncertain jobs", "Alle ungewissen Aufträge aufgeben"],
  forEach: [
    "This applies to each uncertain file ({total}): {text}",
    "Das gilt für jede ungewisse Datei ({total}): {text}",
  ],
  giveUp: ["Give up", "Aufgeben"],
  giveUpTitle: ["Give up {name}?", "{name} aufgeben?"],
  giveUpText: [
    "The file stays where it is, and the flow does not take it again.",
    "Die Datei bleibt, wo sie ist, und der Ablauf nimmt sie nicht noch einmal.",
  ],
});

/** @type {Record<string, string>} */
const TONES = { failed: "bad", uncertain: "warn", waiting: "idle", running: "good" };

/** @param {Item} job */
function fileCell({ path, size, held }) {
  return twoLines(path, held ? say("held", { size: formatSize(size) }) : formatSize(size));
}

/** @param {Item} job */
function reasonCell({ path, message, reason, movedTo, nextAttemptAt }) {
  const next = nextAttemptAt && say("nextAttempt", { time: formatTime(nextAttemptAt) });
  // The message begins with the path, which the row has already.
  const text = message?.split(`${path}: `).at(-1) ?? reason ?? "–";
  return twoLines(text, movedTo ? say("movedTo", { path: movedTo }) : next);
}

/**
 * @param {string} id
 * @param {import("./resource_types.js").Collection} at
 * @param {() => Item | undefined} current Returns the flow.
 */
export function jobsSection(id, at, current) {
  const route = `${at.routeOf(id)}/jobs`;
  /**
   * Returns the action that makes one decision for all uncertain jobs. A restore can leave thousands.
   * @param {string} icon
   * @param {string} label
   * @param {string} text
   * @param {(jobRoute: string) => Promise<unknown>} decide
   */
  const forAll = (icon, label, text, decide) => {
    const run = async () => {
      const { items } = await readPages(`${route}?state=uncertain`, Infinity);
      if (!(await confirm(label, say("forEach", { total: items.length, text }), label))) return;
      for (const job of items) await decide(`${route}/${job.id}`);
    };
    return { icon, label, isDangerous: true, run: () => at.run(run) };
  };
  const actionsForAll = () => [
    current()?.to.target
      ? forAll("check", say("allArrived"), say("arrivedText"), (job) => call("POST", `${job}/confirm`))
      : forAll("close", say("giveUpAll"), say("giveUpText"), (job) => call("DELETE", job)),
    forAll("restore", say("resendAll"), say("resendText"), (job) => call("POST", `${job}/retry`)),
  ];
  /** @param {Item} job */
  const actions = (job) => {
    if (job.state === "running") return [];
    const [name, isUncertain] = [say("quoted", { name: visibleName(job.path) }), job.state === "uncertain"];
    const retry = async () => {
      if (isUncertain && !(await confirm(say("resendTitle", { name }), say("resendText"), say("resendLabel")))) return;
      await call("POST", `${route}/${job.id}/retry`);
    };
    const giveUp = async () => {
      const text = say(job.held ? "giveUpHeldText" : "giveUpText");
      if (!(await confirm(say("giveUpTitle", { name }), text, say("giveUp")))) return;
      await call("DELETE", `${route}/${job.id}`);
    };
    const confirmArrival = async () => {
      if (!(await confirm(say("arrivedTitle", { name }), say("arrivedText"), say("arrived")))) return;
      await call("POST", `${route}/${job.id}/confirm`);
    };
    const canConfirm = isUncertain && current()?.to.target;
    return [
      ...(canConfirm ? [{ icon: "check", label: say("arrived"), run: () => at.run(confirmArrival) }] : []),
      { icon: "restore", label: say(isUncertain ? "resend" : "retry"), run: () => at.run(retry) },
      { icon: "close", label: say("giveUp"), isDangerous: true, run: () => at.run(giveUp) },
      ...(isUncertain && current()?.status.uncertain > 1 ? actionsForAll() : []),
    ];
  };
  /** @type {import("./resource_types.js").Column[]} */
  const columns = [
    { label: say("file"), kind: "wide", show: fileCell },
    { label: say("state"), show: ({ state }) => badge(TONES[state], say(state)) },
    { label: say("reason"), kind: "wide", show: reasonCell },
    { label: say("since"), show: ({ createdAt }) => timeOf(createdAt) },
  ];
  const states = Object.keys(TONES).map((state) => [state, say(state)]);
  const nameOf = (/** @type {Item} */ job) => job.path;
  const part = rowsSection(
    at,
    route,
    { label: say("jobs"), emptyText: say("empty"), columns, nameOf, actions },
    states,
  );
  // An uncertain job needs a decision of its own.
  const retryAll = async () => {
    const { items } = await readPages(`${route}?state=failed`, Infinity);
    for (const job of items) await call("POST", `${route}/${job.id}/retry`);
    await call("POST", `${at.routeOf(id)}/run`);
  };
  part.root.firstChild.append(button("restore", say("retryAll"), () => at.run(retryAll), { class: "button small" }));
  return part;
}

/**
 * Returns the section with the latest jobs that a flow has finished.
 * @param {string} id
 * @param {string} historyRoute
 */
export function finishedSection(id, historyRoute) {
  const route = historyRoute + new URLSearchParams({ actor: id, types: "flow.succeeded", limit: "10" });
  /** @type {import("./resource_types.js").Column[]} */
  const columns = [
    { label: say("file"), kind: "wide", show: ({ data }) => twoLines(data.source.path, formatSize(data.source.size)) },
    { label: say("result"), kind: "wide", show: ({ data }) => twoLines(data.results[0]?.path ?? "–") },
    { label: say("time"), show: ({ time }) => timeOf(Date.parse(time)) },
  ];
  const read = async () => ({ items: (await call("GET", route)).items });
  return section(say("finished"), new Table({ label: say("finished"), columns, read, emptyText: say("noneFinished") }));
}
