// First page of an administrator: what needs a person, today's files, the next deadlines, and the partners.

import { call, can, session } from "/web/api.js";
import { button, element } from "/web/dom.js";
import { showForm } from "/web/form_dialog.js";
import { visibleName } from "/web/format.js";
import { icon } from "/web/icons.js";
import { LiveView, Table, timeOf } from "/web/table.js";
import { hasFault, troubleList, troubleOf } from "./job_health.js";
import { explainFault } from "./resource_faults.js";
import { wordsOf } from "./resource_words.js";
import { dayStart, todayTiles, trafficSection } from "./traffic_chart.js";
import { banners, box, section, tiles } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Item} Item */

const say = wordsOf("overview", {
  needsYou: ["Needs you", "Braucht Sie"],
  allIsWell: ["Nothing needs your attention.", "Nichts braucht Ihre Aufmerksamkeit."],
  transfers: ["Transfers", "Übertragungen"],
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
  alertsText: ["For late files, and for jobs that are stuck.", "Bei verspäteten Dateien und hängenden Aufträgen."],
  alertsName: ["Alerts", "Warnungen"],
  address: ["Mail address", "Mailadresse"],
  console: ["Open the console", "Konsole öffnen"],
  consoleText: [
    "It shows machines and disks. The first start has printed its address, as “operator's API”, and the OperatorToken.",
    "Sie zeigt Rechner und Platten. Der erste Start hat ihre Adresse („operator's API“) und das OperatorToken genannt.",
  ],
});

const SHOWN_COUNT = 5;
const HISTORY = "#manage/history";
const ALERT_TYPES = [
  "job.stuck",
  "job.stopped",
  "job.recovered",
  "flow.failed",
  "flow.uncertain",
  "expectation.missed",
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
 * Returns the checklist of a new installation. It vanishes once its first three steps are done.
 * @param {() => Item[]} sendersOf
 * @param {(action: () => unknown) => unknown} run
 */
function checklist(sendersOf, run) {
  const key = `first steps ${session.me.associationKey}`;
  const list = box("ol", "checklist", ([name, isDone, control]) => {
    const mark = element(
      "span",
      { class: "mark" },
      isDone && [icon("check"), element("span", { class: "unseen" }, say("isDone"))],
    );
    const words = element(
      "div",
      {},
      control || element("strong", {}, say(name)),
      element("p", { class: "soft" }, say(`${name}Text`)),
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
    if (hasPartner && hasFile && hasAlerts) return hide();
    list.show([
      ["partner", hasPartner, element("a", { href: "#manage/accounts?new=partner" }, say("partner"))],
      ["file", hasFile],
      ["alerts", hasAlerts, !hasAlerts && button(null, say("alerts"), () => run(askForAlerts), { class: "link" })],
      ["console", false],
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
 */
function timesSection(title, timeLabel) {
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
    [items, root.hidden] = [shown.slice(0, SHOWN_COUNT), shown.length === 0];
    return table.refresh();
  };
  return { root, show };
}

/** @param {HTMLElement} opener */
export function overviewView(opener) {
  const run = (/** @type {() => unknown} */ action) => view.run(action);
  const [calm, troubles, figures] = [banners(), troubleList(), tiles()];
  const [deadlines, partners] = [
    timesSection(say("deadlines"), say("deadline")),
    timesSection(say("senders"), say("lastDelivery")),
  ];
  /** @type {Item[]} */
  let senders = [];
  const needs = section(say("needsYou"), { root: troubles.root });
  const steps = checklist(() => senders, run);
  const chart = trafficSection(say("transfers"), { route: "/traffic", historyHref: HISTORY }, run);
  needs.root.hidden = chart.root.hidden = true;

  const readJobs = async () => {
    // Nothing may stay green while the server does not reply.
    const { items } = await call("GET", "/jobs").catch((error) => {
      calm.show([]);
      throw error;
    });
    const faulty = items.filter((/** @type {Item} */ job) => hasFault(job.health));
    troubles.show(faulty.map((/** @type {Item} */ job) => troubleOf(job, "#manage/")));
    needs.root.hidden = faulty.length === 0;
    calm.show([faulty.length === 0 && ["good", say("allIsWell")]]);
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
    { root: needs.root },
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
