// First page of an administrator: what needs a person, today's files, the next deadlines, and the partners.

import { call, can, session } from "/web/api.js";
import { button, element } from "/web/dom.js";
import { showForm } from "/web/form_dialog.js";
import { visibleName } from "/web/format.js";
import { icon } from "/web/icons.js";
import { LiveView, Table, timeOf } from "/web/table.js";
import { jobLink, jobTroubles, troubleList } from "./job_health.js";
import { refusedUploads } from "./refused_uploads.js";
import { explainFault } from "./resource_faults.js";
import { wordsOf } from "./resource_words.js";
import { dayStart, todayTiles, trafficSection } from "./traffic_chart.js";
import { banners, box, section, tiles } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Item} Item */

const say = wordsOf("overview", {
  needsYou: ["Problems", "Probleme"],
  allIsWell: ["Nothing needs your attention.", "Nichts braucht Ihre Aufmerksamkeit."],
  transfers: ["Transfers", "Übertragungen"],
  owed: ["Files not yet delivered", "Noch nicht zugestellte Dateien"],
  oldest: ["Oldest waits since", "Älteste wartet seit"],
  deadlines: ["Next deadlines", "Nächste Fristen"],
  deadline: ["Deadline", "Frist"],
  senders: ["Partners by last delivery", "Partner nach letzter Lieferung"],
  lastDelivery: ["Last delivery", "Letzte Lieferung"],
  firstSteps: ["First steps", "Erste Schritte"],
  hide: ["Hide", "Ausblenden"],
  isDone: ["Done", "Erledigt"],
  partner: ["Add a partner", "Partner anlegen"],
  partnerText: ["An account with the folders “in” and “out”.", "Ein Konto mit den Ordnern „in“ und „out“."],
  file: ["Receive a file", "Eine Datei empfangen"],
  fileText: ["Send one with the partner's connection details.", "Senden Sie eine mit den Zugangsdaten des Partners."],
  alerts: ["Get alerts by mail", "Warnungen per Mail erhalten"],
  alertsText: [
    "For late files, stuck jobs and expiring keys.",
    "Bei verspäteten Dateien, hängenden Aufträgen und ablaufenden Schlüsseln.",
  ],
  noMailText: [
    "This needs a mail server. Ask the operator to set smtp_url, smtp_from and mail_domains, then reload this page.",
    "Dafür fehlt ein Mailserver. Der Betreiber muss smtp_url, smtp_from und mail_domains setzen. Laden Sie dann neu.",
  ],
  alertsName: ["Alerts", "Warnungen"],
  address: ["Mail address", "Mailadresse"],
  ownMailText: [
    "This needs a mail server. Add the settings smtp_url, smtp_from and mail_domains, and restart filegrid.",
    "Dafür fehlt ein Mailserver. Setzen Sie smtp_url, smtp_from und mail_domains, und starten Sie filegrid neu.",
  ],
  backup: ["Set up a backup in the console", "Sicherung in der Konsole einrichten"],
  backupText: [
    "Open it on the server's machine, with the OperatorToken of the first start. Or run “filegridctl protect”.",
    "Öffnen Sie sie auf dem Server, mit dem OperatorToken des ersten Starts. Oder starten Sie „filegridctl protect“.",
  ],
});

const SHOWN_COUNT = 5;
/** Searching the history costs more than the rest of the page. */
const REFUSALS_REFRESH_MS = 30_000;
const HISTORY = "#manage/history";
const ALERT_TYPES = [
  "job.stuck",
  "job.stopped",
  "job.recovered",
  "flow.failed",
  "flow.uncertain",
  "expectation.missed",
  "key.expiring",
];

/** Creates the webhook for alerts, and gives it to the association, so that it outlives this account. */
function askForAlerts() {
  const save = async (/** @type {Item} */ { address }) => {
    const webhook = { description: say("alertsName"), url: `mailto:${address}`, types: ALERT_TYPES };
    const { id } = await call("POST", "/webhooks", webhook);
    if (session.me.kind !== "account" || !can("ftpaccount.update")) return;
    await call("POST", `/ftpaccounts/id/${session.me.id.split("/").at(-1)}/dependents/take-over`, { ids: [id] });
  };
  const fields = [{ name: "address", label: say("address"), isRequired: true }];
  return showForm(say("alerts"), { text: say("alertsText"), fields, action: say("save"), save, explain: explainFault });
}

/**
 * Returns the checklist of a new installation. It vanishes once its steps are done.
 * @param {() => Item[]} sendersOf
 * @param {(action: () => unknown) => unknown} run
 */
function checklist(sendersOf, run) {
  const key = `first steps ${session.me.associationKey}`;
  const list = box("ol", "checklist", ([name, isDone, control, text = `${name}Text`]) => {
    const mark = element(
      "span",
      { class: "mark" },
      isDone && [icon("check"), element("span", { class: "unseen" }, say("isDone"))],
    );
    const words = element(
      "div",
      {},
      control || element("strong", {}, say(name)),
      element("p", { class: "soft" }, say(text)),
    );
    return element("li", { class: isDone ? "done" : null }, mark, words);
  });
  const hide = () => {
    localStorage.setItem(key, "hidden");
    part.root.hidden = true;
  };
  const refresh = async () => {
    if (localStorage.getItem(key) || !["ftpaccount.create", "ftpaccount.list", "webhook.manage"].every(can)) return;
    const [accounts, webhooks] = await Promise.all([call("GET", "/ftpaccounts/search"), call("GET", "/webhooks")]);
    const hasPartner = accounts.items.some((/** @type {Item} */ account) => !account.scopes);
    const hasAlerts = webhooks.items.some((/** @type {Item} */ webhook) => webhook.types.includes("job.stuck"));
    const hasFile = sendersOf().length > 0;
    const { installation } = session.me;
    if (hasPartner && hasFile && hasAlerts && (!installation || installation.hasBackup)) return hide();
    const lacksMail = !hasAlerts && session.me.hasMailServer === false;
    const ask = !hasAlerts && !lacksMail && button(null, say("alerts"), () => run(askForAlerts), { class: "link" });
    const mailText = installation ? "ownMailText" : "noMailText";
    const link = { href: installation?.consoleUrl, target: "_blank", rel: "noopener" };
    list.show([
      ["partner", hasPartner, element("a", { href: "#manage/accounts?new=partner" }, say("partner"))],
      ["file", hasFile],
      ["alerts", hasAlerts, ask, lacksMail ? mailText : "alertsText"],
      ...(installation ? [["backup", installation.hasBackup, link.href && element("a", link, say("backup"))]] : []),
    ]);
    part.root.hidden = false;
  };
  const part = section(
    say("firstSteps"),
    { root: list.root, refresh },
    button(null, say("hide"), hide, { class: "link" }),
  );
  part.root.hidden = true;
  return part;
}

/**
 * Returns a section with a short table of names and times, which is hidden while it is empty.
 * @param {string} title
 * @param {string} timeLabel
 * @param {number} maxCount
 */
function timesSection(title, timeLabel, maxCount = SHOWN_COUNT) {
  /** @type {{name: string, href: string, time: number}[]} */
  let items = [];
  /** @type {import("./resource_types.js").Column[]} */
  const columns = [
    { label: say("name"), kind: "wide", show: ({ name, href }) => element("a", { href }, visibleName(name)) },
    { label: timeLabel, show: ({ time }) => timeOf(time) },
  ];
  const table = new Table({
    label: title,
    columns,
    read: async () => ({ items }),
    emptyText: "",
    keyOf: ({ href }) => href,
  });
  const { root } = section(title, table);
  root.hidden = true;
  const show = (/** @type {typeof items} */ shown) => {
    [items, root.hidden] = [shown.slice(0, maxCount), shown.length === 0];
    return table.refresh();
  };
  return { root, show };
}

/**
 * Returns a row for each flow that owes files, the oldest first.
 * @param {Item[]} jobs
 */
function owedRows(jobs) {
  return jobs
    .filter(({ health }) => health.owed?.count > 0)
    .map(({ id, description, health: { owed } }) => ({
      name: `${description}: ${say("fileCount", owed)}`,
      href: `#manage/flows/${id}`,
      time: owed.oldestAt,
    }))
    .sort((one, other) => one.time - other.time);
}

/** @param {HTMLElement} opener */
export function overviewView(opener) {
  const run = (/** @type {() => unknown} */ action) => view.run(action);
  const [calm, troubles, figures] = [banners(), troubleList(), tiles()];
  const [owed, deadlines, partners] = [
    timesSection(say("owed"), say("oldest"), Infinity),
    timesSection(say("deadlines"), say("deadline")),
    timesSection(say("senders"), say("lastDelivery")),
  ];
  /** @type {Item[]} */
  let senders = [];
  const needs = section(say("needsYou"), { root: troubles.root });
  const steps = checklist(() => senders, run);
  const chart = trafficSection(say("transfers"), { route: "/traffic", historyHref: HISTORY }, run);
  needs.root.hidden = chart.root.hidden = true;

  /** @type {Record<string, import("./job_health.js").Trouble[] | undefined>} */
  const found = {};
  /** @type {(check: string, result?: import("./job_health.js").Trouble[]) => void} */
  const showTroubles = (check, result) => {
    found[check] = result;
    const all = [...(found.jobs ?? []), ...(found.uploads ?? [])];
    troubles.show(all);
    needs.root.hidden = all.length === 0;
    calm.show([found.jobs && found.uploads && all.length === 0 && ["good", say("allIsWell")]]);
  };
  // Nothing may stay green while the server does not reply. Known troubles stay.
  const failed = (/** @type {string} */ check) => (/** @type {unknown} */ error) => {
    if (!found[check]?.length) showTroubles(check);
    throw error;
  };
  let refusalsDueAt = 0;
  const readRefusals = async () => {
    if (performance.now() < refusalsDueAt) return;
    showTroubles("uploads", can("history.read") ? await refusedUploads().catch(failed("uploads")) : []);
    refusalsDueAt = performance.now() + REFUSALS_REFRESH_MS;
  };
  const readJobs = async () => {
    const { items } = await call("GET", "/jobs").catch(failed("jobs"));
    showTroubles("jobs", jobTroubles(items, (job) => jobLink(job, "#manage/")));
    await owed.show(owedRows(items));
    const due = items.filter((/** @type {Item} */ job) => job.nextDeadline);
    const rows = due.map((/** @type {Item} */ { id, description, nextDeadline }) => ({
      name: description || say("deadline"),
      href: `#manage/expectations/${id}`,
      time: nextDeadline,
    }));
    await deadlines.show(rows.sort((/** @type {Item} */ one, /** @type {Item} */ other) => one.time - other.time));
  };
  let hasSums = can("history.read");
  const readSums = async () => {
    // The administrator of one directory has no sums.
    const refused = (/** @type {any} */ error) => (error.status === 403 ? null : Promise.reject(error));
    const today = hasSums && (await call("GET", `/traffic?by=&since=${dayStart()}`).catch(refused));
    hasSums = Boolean(today);
    if (!today) return;
    ({ senders } = today);
    figures.show(todayTiles(today.items, HISTORY));
    chart.root.hidden = false;
    const hrefOf = (/** @type {string} */ account) => `${HISTORY}?${new URLSearchParams({ account, kind: "uploads" })}`;
    const rows = senders.map(({ name, lastUploadAt }) => ({ name, href: hrefOf(name), time: lastUploadAt }));
    await Promise.all([partners.show(rows), steps.refresh?.(), chart.refresh?.()]);
  };
  const parts = [
    { root: calm.root, refresh: readJobs },
    { root: needs.root, refresh: readRefusals },
    { root: owed.root },
    { root: steps.root },
    { root: figures.root, refresh: readSums },
    { root: chart.root },
    { root: element("div", { class: "side-by-side" }, deadlines.root, partners.root) },
  ];
  /** @type {LiveView} */
  const view = new LiveView({ opener, title: say("title"), parts });
  view.root.classList.add("resource-view");
  return view;
}
