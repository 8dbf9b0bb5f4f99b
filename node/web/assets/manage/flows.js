// Description of flows.

import { call } from "/web/api.js";
import { element } from "/web/dom.js";
import { FieldError, showValues } from "/web/form_dialog.js";
import { formatSize, visibleName } from "/web/format.js";
import { timeOf, twoLines } from "/web/table.js";
import { showToast } from "/web/toasts.js";
import { DESCRIPTION, EXCLUDE, MATCH, relatedName, relatedOptions, timeZoneSetting } from "./common_settings.js";
import { finishedSection, jobsSection } from "./flow_jobs.js";
import { flowProposals } from "./flow_proposals.js";
import { NEW_SERVER, previewNotes, removeUnused, submitFlow } from "./flow_saving.js";
import { stepName, stepsControl, stepsText } from "./flow_steps.js";
import { folderParts } from "./folder_control.js";
import { wordsOf } from "./resource_words.js";
import { scheduleControl, scheduleText } from "./schedules.js";
import { trafficSection } from "./traffic_chart.js";
import { confirm, showRows } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Collection} Collection */
/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Setting} Setting */

const say = wordsOf("flows", {
  text: [
    "A flow takes each file from one folder, here or at a partner, and puts it into another. It can convert it.",
    "Ein Ablauf bringt jede Datei aus einem Ordner, hier oder beim Partner, in einen anderen. Er kann sie umwandeln.",
  ],
  empty: ["There are no flows yet.", "Es gibt noch keine Abläufe."],
  add: ["New flow", "Neuer Ablauf"],
  deleteText: [
    "Its open jobs end. Files stay where they are, and an equal flow does not take them again.",
    "Seine offenen Aufträge enden. Die Dateien bleiben, und ein gleicher Ablauf nimmt sie nicht noch einmal.",
  ],
  descriptionPlaceholder: ["Orders of Acme", "Bestellungen von Acme"],
  "from.target": ["Source", "Quelle"],
  "from.path": ["From folder", "Aus Ordner"],
  "to.target": ["Destination", "Ziel"],
  "to.path": ["To folder", "In Ordner"],
  purpose: ["What it does", "Aufgabe"],
  purpose_route: ["Route: between folders of this server", "Weiterleiten: zwischen Ordnern dieses Servers"],
  purpose_send: ["Send: to the server of a partner", "Senden: zum Server eines Partners"],
  purpose_fetch: ["Fetch: from the server of a partner", "Abholen: vom Server eines Partners"],
  newServer: ["A new server…", "Ein neuer Server …"],
  "server.kind": ["Protocol", "Protokoll"],
  "server.kind_sftp": ["SFTP", "SFTP"],
  "server.kind_ftp": ["FTP with TLS", "FTP mit TLS"],
  "server.host": ["Host", "Host"],
  "server.hostPlaceholder": ["sftp.example.com, or with :2222", "sftp.example.com, oder mit :2222"],
  "server.username": ["Login", "Anmeldename"],
  "server.password": ["Password", "Passwort"],
  partnerKey: ["Encrypt for the partner's OpenPGP key", "Für den OpenPGP-Schlüssel des Partners verschlüsseln"],
  partnerKeyPlaceholder: ["Optional", "Optional"],
  stages: ["Processing steps", "Verarbeitungsschritte"],
  stageFor: ["{step} for {names}", "{step} für {names}"],
  stageFails: ["fails", "scheitert"],
  jobsPerDay: ["Jobs", "Aufträge"],
  here: ["This server", "Dieser Server"],
  twoTargets: ["One of the two sides must be this server.", "Eine der beiden Seiten muss dieser Server sein."],
  feedsItself: [
    "The flow would take its own results. Choose another folder.",
    "Der Ablauf nähme seine eigenen Ergebnisse. Wählen Sie einen anderen Ordner.",
  ],
  competes: [
    "Another flow could take the same files. Choose another folder, or other names.",
    "Ein anderer Ablauf könnte dieselben Dateien nehmen. Wählen Sie einen anderen Ordner oder andere Namen.",
  ],
  schedule: ["When", "Wann"],
  scheduleFault: ["Enter five fields, such as 0 6 1 * *.", "Geben Sie fünf Felder ein, etwa 0 6 1 * *."],
  needsSchedule: ["Files at a partner need a schedule.", "Dateien beim Partner brauchen einen Zeitplan."],
  after: ["Afterwards", "Danach"],
  after_keep: ["Keep the source", "Quelle behalten"],
  after_move: ["Move the source", "Quelle verschieben"],
  after_delete: ["Delete the source", "Quelle löschen"],
  afterHint: [
    "A kept file blocks its name for senders who cannot overwrite.",
    "Eine behaltene Datei sperrt ihren Namen für Absender, die nicht überschreiben dürfen.",
  ],
  donePath: ["Move it to", "Verschieben nach"],
  everyVersion: ["Deliver every version", "Jede Version zustellen"],
  everyVersionHint: [
    "Also a file that is replaced while it waits. By default, a new flow then adds a number to a name that exists.",
    "Auch eine Datei, die beim Warten ersetzt wird. Ein neuer Ablauf nummeriert dann standardmäßig vorhandene Namen.",
  ],
  stepsFold: ["Unpack, encrypt, check", "Entpacken, verschlüsseln, prüfen"],
  steps: ["Steps", "Schritte"],
  name: ["Name of the result", "Name des Ergebnisses"],
  nameHint: [
    "Variables in braces: dir, name, stem, ext, job, time:%Y%m%d",
    "Variablen in geschweiften Klammern: dir, name, stem, ext, job, time:%Y%m%d",
  ],
  nameFault: ["This is no valid pattern for a name.", "Das ist kein gültiges Muster für einen Namen."],
  ifExists: ["If the name exists", "Wenn der Name existiert"],
  ifExists_fail: ["Fail the job", "Auftrag scheitert"],
  ifExists_rename: ["Add a number", "Nummer anhängen"],
  ifExists_replace: ["Replace the file", "Datei ersetzen"],
  failedPath: ["Folder for failed files", "Ordner für gescheiterte"],
  "from.marker": ["Wait for a marker", "Auf Marker warten"],
  "to.marker": ["Write a marker", "Marker schreiben"],
  settleSeconds: ["Seconds without a change", "Sekunden ohne Änderung"],
  startWith: ["Existing files", "Vorhandene Dateien"],
  startWith_undelivered: ["Take those not yet delivered", "Nicht zugestellte nehmen"],
  startWith_new: ["Leave them alone", "Nicht nehmen"],
  startWith_all: ["Take all, even again", "Alle nehmen, auch erneut"],
  alertAfterSeconds: ["Alert after seconds", "Alarm nach Sekunden"],
  ordered: ["One file at a time, in order", "Eine Datei nach der anderen"],
  temporaryName: ["Deliver under a temporary name", "Unter temporärem Namen zustellen"],
  warningTitle: ["Let this flow remove data?", "Darf dieser Ablauf Daten entfernen?"],
  deletesText: [
    "It deletes each file in {path} once it is processed, also those that are there now.",
    "Er löscht jede verarbeitete Datei in {path}, auch die, die jetzt dort liegen.",
  ],
  replacesText: ["It replaces files of the same name in {path}.", "Er ersetzt gleichnamige Dateien in {path}."],
  needsDecision: ["Needs a decision", "Entscheidung nötig"],
  undecided: [
    "{count} job has failed or is uncertain.|{count} jobs have failed or are uncertain.",
    "{count} Auftrag ist gescheitert oder ungewiss.|{count} Aufträge sind gescheitert oder ungewiss.",
  ],
  busy: ["{count} job|{count} jobs", "{count} Auftrag|{count} Aufträge"],
  previewText: ["The flow would take these files.", "Diese Dateien würde der Ablauf nehmen."],
  previewPart: [
    "The flow would take {count} files. These are the first ones.",
    "Der Ablauf würde {count} Dateien nehmen. Dies sind die ersten.",
  ],
  previewEmpty: ["The flow would take no file now.", "Der Ablauf würde jetzt keine Datei nehmen."],
  started: ["The flow looks for files now.", "Der Ablauf sucht jetzt nach Dateien."],
  secret: ["Secret", "Geheimnis"],
  secretText: [
    "Your program verifies the calls of this flow with the secret. It is not shown again.",
    "Mit dem Geheimnis prüft Ihr Programm die Aufrufe dieses Ablaufs. Es wird nicht noch einmal angezeigt.",
  ],
  rotate: ["Replace the secret", "Geheimnis ersetzen"],
  rotateText: ["Calls are signed with the new one at once.", "Aufrufe werden sofort mit dem neuen signiert."],
});

/** @type {(place: Item, at: Collection) => string} */
const placeText = ({ path, target }, at) => (target ? `${relatedName(at, "targets", target)}: ${path}` : path);
/** @type {(flow: Item, at: Collection) => string} */
const routeText = ({ from, to }, at) => `${placeText(from, at)} → ${placeText(to, at)}`;
const hasCall = (/** @type {Item} */ flow) => flow.steps.some((/** @type {Item} */ step) => step.kind === "call");
/** @param {string} secret */
const showSecret = (secret) => showValues(say("secret"), say("secretText"), [[say("secret"), secret]]);

/**
 * @param {Collection} at
 * @param {"from" | "to"} side
 * @param {Item} [flow]
 * @returns {(Setting | false)[]}
 */
function placeSettings(at, side, flow) {
  const targets = relatedOptions(at, "targets", () => true, [flow?.from.target, flow?.to.target]);
  const mayAdd = !flow && Boolean(at.related.targets);
  const options = [["", say("here")], ...targets, ...(mayAdd ? [[NEW_SERVER, say("newServer")]] : [])];
  const isRemote = (/** @type {Item} */ { purpose }) => purpose === (side === "to" ? "send" : "fetch");
  const follow = mayAdd ? (/** @type {Item} */ values) => (isRemote(values) ? NEW_SERVER : "") : undefined;
  const shared = { isNarrow: true, isFormOnly: true };
  return [
    options.length > 1 && { name: `${side}.target`, type: "choice", options, follow, ...shared },
    {
      name: `${side}.path`,
      isRequired: true,
      fault: "pathFault",
      ...shared,
      ...folderParts(at.site, `${side}.target`),
    },
  ];
}

/**
 * Returns the settings with which a new flow gets its server and key.
 * @param {Collection} at
 * @returns {(Setting | false)[]}
 */
function partnerSettings(at) {
  const isShown = (/** @type {Item} */ values) => [values["from.target"], values["to.target"]].includes(NEW_SERVER);
  const server = { isShown, isNarrow: true };
  return [
    { name: "server.host", isRequired: true, ...server },
    { name: "server.kind", choices: ["sftp", "ftp"], initial: "sftp", ...server },
    { name: "server.username", isRequired: true, ...server },
    { name: "server.password", type: "password", isRequired: true, ...server },
    Boolean(at.related.keys) && { name: "partnerKey", type: "file", isShown: (values) => values["to.target"] },
  ];
}

/**
 * Returns the way of a file as one line, in which the failing stage is red.
 * @param {Item} flow
 * @param {Collection} at
 */
function picture({ from, to, steps, status }, at) {
  const stepText = (/** @type {Item} */ { kind, keys = [] }) => {
    const names = keys.map((/** @type {string} */ key) => relatedName(at, "keys", key)).join(", ");
    return kind === "encrypt" ? say("stageFor", { step: stepName(kind), names }) : stepName(kind);
  };
  const stages = [placeText(from, at), ...steps.map(stepText), placeText(to, at)];
  const stage = status?.health?.stage;
  const step = steps.findIndex((/** @type {Item} */ { kind }) => kind === stage);
  let failing = step >= 0 ? step + 1 : stages.length - 1;
  if (!stage || ["fetch", "read", "marker"].includes(stage)) failing = stage ? 0 : -1;
  const items = stages.map((text, index) => {
    const note = index === failing && element("span", { class: "unseen" }, ` ${say("stageFails")}`);
    return element("li", { class: note ? "failing" : null }, element("span", {}, visibleName(text), note));
  });
  return element("ol", { class: "stages", "aria-label": say("stages") }, items);
}

/**
 * Returns the sections with the jobs of a flow: the open ones, their numbers by day, and the finished ones.
 * @param {string} id
 * @param {Collection} at
 * @param {() => Item | undefined} current
 */
function sections(id, at, current) {
  const { isOperator, historyRoute } = at.site;
  if (isOperator) return [];
  if (!historyRoute) return [jobsSection(id, at, current)];
  const source = { route: "/traffic", historyHref: "#manage/history", flow: id };
  const chart = trafficSection(say("jobsPerDay"), source, (action) => at.run(action));
  // The administrator of one directory has no sums.
  const hide = (/** @type {any} */ error) =>
    error.status === 403 ? (chart.root.hidden = true) : Promise.reject(error);
  const refresh = () => chart.root.hidden || Promise.resolve(chart.refresh?.()).catch(hide);
  return [jobsSection(id, at, current), { root: chart.root, refresh }, finishedSection(id, historyRoute)];
}

/** @type {import("./resource_types.js").Resource["settings"]} */
function settings(at, flow) {
  const more = { fold: "more", isNarrow: true };
  const proposals = flow ? undefined : flowProposals();
  const proposed = (/** @type {string} */ name) => ({ name, follow: proposals?.[name] });
  return [
    !flow && at.related.targets && { name: "purpose", choices: ["route", "send", "fetch"], initial: "route" },
    { ...DESCRIPTION, isFormOnly: true },
    ...placeSettings(at, "from", flow),
    ...placeSettings(at, "to", flow),
    ...(flow || !at.related.targets ? [] : partnerSettings(at)),
    { ...MATCH, isNarrow: true },
    { ...proposed("after"), choices: ["keep", "move", "delete"], initial: "keep", isNarrow: true },
    { ...proposed("donePath"), isRequired: true, fault: "pathFault", isShown: ({ after }) => after === "move" },
    { ...proposed("everyVersion"), type: "flag", isShown: (values) => !values["from.target"] },
    { name: "schedule", control: scheduleControl, show: scheduleText },
    { ...timeZoneSetting(flow), isShown: ({ schedule, name }) => schedule || name?.includes("{time") },
    { name: "steps", control: stepsControl(at), fold: "steps", isFormOnly: true },
    { name: "name", fold: "more", placeholder: "{dir}/{name}", usual: "{dir}/{name}" },
    { ...proposed("ifExists"), choices: ["fail", "rename", "replace"], initial: "fail", usual: "fail", ...more },
    { name: "failedPath", fault: "pathFault", ...more },
    { name: "from.marker", placeholder: ".done", ...more },
    { name: "to.marker", placeholder: ".done", ...more },
    { name: "settleSeconds", type: "number", min: 0, placeholder: "60", usual: 60, ...more },
    { name: "alertAfterSeconds", type: "number", min: 0, placeholder: "900", usual: 900, ...more },
    {
      name: "startWith",
      choices: ["undelivered", "new", "all"],
      initial: "undelivered",
      usual: "undelivered",
      fold: "more",
    },
    EXCLUDE,
    { name: "ordered", type: "flag", fold: "more" },
    {
      name: "temporaryName",
      type: "flag",
      initial: true,
      usual: true,
      fold: "more",
      isShown: (values) => values["to.target"],
    },
  ];
}

/** @type {(flow: Item, at: Collection) => Promise<unknown>} */
async function preview(flow, at) {
  const { items, hasMore, count, ...found } = await call("POST", `${at.routeOf(flow.id)}/preview`);
  /** @type {import("./resource_types.js").Column[]} */
  const columns = [
    { label: say("file"), kind: "wide", show: ({ path, size }) => twoLines(path, formatSize(size)) },
    { label: say("result"), kind: "wide", show: ({ result, error }) => twoLines(result ?? "–", error) },
  ];
  const text = hasMore ? "previewPart" : "previewText";
  const summary = say(items.length > 0 ? text : "previewEmpty", { count });
  return showRows(say("preview"), summary, columns, items, previewNotes(found));
}

/** @type {(flow: Item, at: Collection) => Promise<void>} */
async function rotate(flow, at) {
  if (!(await confirm(`${say("rotate")}?`, say("rotateText"), say("rotate")))) return;
  const secret = `whsec_${btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(32))))}`;
  await at.requests.change(flow.id, { secret });
  await showSecret(secret);
}

/** @type {import("./resource_types.js").Resource} */
export const FLOWS = {
  name: "flows",
  say,
  uses: ["targets", "keys"],
  nameOf: (flow, at) => flow.description || routeText(flow, at),
  noteOf: (flow, at) => flow.description && routeText(flow, at),
  stateOf: ({ status }) => {
    if (!status) return { tone: "idle", text: say("unknown") };
    const [count, open] = [status.failed + status.uncertain, status.waiting + status.running];
    if (count > 0) return { tone: "bad", text: say("needsDecision"), reason: say("undecided", { count }) };
    const reason = status.health?.cause ?? status.lastError ?? status.stuckReason;
    if (reason) return { tone: "bad", text: say("failing"), reason };
    return open > 0 ? { tone: "good", text: say("busy", { count: open }) } : undefined;
  },
  columns: () => [
    {
      label: say("schedule"),
      kind: "wide",
      show: ({ schedule, steps }) => twoLines(scheduleText(schedule), stepsText(steps)),
    },
  ],
  settings,
  submit: submitFlow,
  cleanUp: removeUnused,
  hasWideForm: true,
  picture,
  prepare: (body, values) => {
    if (values["from.target"] && values["to.target"]) throw new FieldError("to.target", say("twoTargets"));
    if (values["from.target"] && !values.schedule) throw new FieldError("schedule", say("needsSchedule"));
    return body;
  },
  warningOf: ({ after, ifExists, from, to }) =>
    [after === "delete" && say("deletesText", from), ifExists === "replace" && say("replacesText", to)]
      .filter(Boolean)
      .join(" "),
  faults: [
    { code: "flow-loop", setting: "to.path", text: "feedsItself" },
    { code: "flow-overlap", setting: "from.path", text: "competes" },
  ],
  facts: ({ status }) => [
    status?.lastRunAt && [say("lastRun"), timeOf(status.lastRunAt)],
    status?.nextRunAt && [say("nextRun"), timeOf(status.nextRunAt)],
  ],
  actions: (flow, at) => {
    const run = () => call("POST", `${at.routeOf(flow.id)}/run`).then(() => showToast(say("started")));
    const history = at.site.historyHref?.({ flow: flow.id });
    return [
      { icon: "eye", label: say("preview"), isMain: true, run: () => preview(flow, at) },
      flow.enabled && { icon: "resume", label: say("runNow"), isMain: true, run },
      history && { icon: "history", label: say("history"), isReading: true, run: () => location.assign(history) },
      hasCall(flow) && { icon: "key", label: say("rotate"), run: () => rotate(flow, at) },
    ];
  },
  sections,
  created: (flow) => hasCall(flow) && showSecret(flow.secret),
};
