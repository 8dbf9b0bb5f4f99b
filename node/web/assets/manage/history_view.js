// History of files, logins and settings. Its filter is in the address, so that other pages can link to it.

import { readPages, request } from "/web/api.js";
import { button, element } from "/web/dom.js";
import { FormFields } from "/web/form_fields.js";
import { formatSize, formatTime, visibleName } from "/web/format.js";
import { LiveView, Table, badge, timeOf, twoLines } from "/web/table.js";
import { EVENT_TYPES, eventName, eventTone } from "./event_words.js";
import { explainFault } from "./resource_faults.js";
import { wordsOf } from "./resource_words.js";
import { banners, saveResponse } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {Record<string, string>} Filter */

/**
 * @typedef {object} HistorySite
 * @property {string} route
 * @property {string} href
 * @property {string} [pagesHref] Beginning of the addresses of flows and other objects.
 * @property {import("./resource_types.js").Column[]} [columns] Further ones, at the end.
 * @property {Promise<string[][]>} [associations] Choices of a further filter, each `[key, name]`.
 * @property {(error: any) => string} [explain]
 */

const say = wordsOf("history", {
  empty: ["No event matches.", "Kein Ereignis passt."],
  emptySoFar: ["None of the latest events matches.", "Keines der neuesten Ereignisse passt."],
  export: ["Export as CSV", "Als CSV exportieren"],
  path: ["File or folder", "Datei oder Ordner"],
  pathPlaceholder: ["/path or name", "/pfad oder Name"],
  account: ["Account or key", "Konto oder Schlüssel"],
  association: ["Association", "Kunde"],
  kind: ["Events", "Ereignisse"],
  kind_uploads: ["Uploads", "Uploads"],
  kind_downloads: ["Downloads", "Downloads"],
  kind_removals: ["Moves and deletions", "Verschoben und gelöscht"],
  kind_failures: ["Failures", "Fehler"],
  kind_logins: ["Logins", "Anmeldungen"],
  kind_flows: ["Flows and deadlines", "Abläufe und Fristen"],
  kind_settings: ["Settings", "Einstellungen"],
  since: ["From", "Von"],
  until: ["To", "Bis"],
  ofLink: ["Only the events of one shared link are shown.", "Sie sehen nur die Ereignisse eines geteilten Links."],
  ofFlow: ["Only the events of one flow are shown.", "Sie sehen nur die Ereignisse eines Ablaufs."],
  ofFile: [
    "This is the timeline of {file}, with its other names, copies and deliveries.",
    "Dies ist der Weg von {file}, mit anderen Namen, Kopien und Zustellungen.",
  ],
  ofPeriod: ["Only events from {from} to {to} are shown.", "Sie sehen nur Ereignisse von {from} bis {to}."],
  showAll: ["Show all", "Alle zeigen"],
  onBehalfOf: ["for {name}", "für {name}"],
  credential_appPassword: ["app password", "App-Passwort"],
  credential_code: ["with a code", "mit Code"],
  credential_recoveryCode: ["with a recovery code", "mit Wiederherstellungscode"],
  credential_certificate: ["certificate", "Zertifikat"],
  nodeIsAway: [
    "A node does not reply. Its events are missing here.",
    "Ein Knoten antwortet nicht. Seine Ereignisse fehlen hier.",
  ],
  event: ["Event", "Ereignis"],
  subject: ["File or object", "Datei oder Objekt"],
  actor: ["By", "Von"],
  actor_link: ["Shared link", "Geteilter Link"],
  actor_flow: ["Flow", "Ablauf"],
  actor_mirror: ["Change in the bucket", "Änderung im Bucket"],
  actor_retention: ["Retention", "Aufbewahrung"],
  actor_system: ["Server", "Server"],
  decision_retry: ["tried again", "erneut versucht"],
  decision_confirm: ["arrival confirmed", "Ankunft bestätigt"],
  decision_giveUp: ["given up", "aufgegeben"],
  notInBin: ["{count} not in the bin", "{count} nicht im Papierkorb"],
  movedFrom: ["from {path}", "von {path}"],
  partial: ["only {size}", "nur {size}"],
  gap: ["Events may be missing from {from} to {to}", "Von {from} bis {to} können Ereignisse fehlen"],
  object_account: ["Account", "Konto"],
  object_association: ["Association", "Kunde"],
  object_user: ["API key", "API-Schlüssel"],
  object_share: ["Shared link", "Geteilter Link"],
  object_webhook: ["Webhook", "Webhook"],
  object_target: ["Target", "Ziel"],
  object_mirror: ["Mirror", "Spiegel"],
  object_retention: ["Retention rule", "Aufbewahrungsregel"],
  object_flow: ["Flow", "Ablauf"],
  object_expectation: ["Expectation", "Erwartung"],
  object_key: ["OpenPGP key", "OpenPGP-Schlüssel"],
  object_provider: ["Provider", "Anbieter"],
  object_role: ["Role", "Rolle"],
  object_brand: ["Brand", "Marke"],
});

const FILTER_DELAY_MS = 300;
const FILTER_NAMES = ["path", "file", "account", "share", "flow", "period", "kind", "since", "until", "association"];

/** @type {Record<string, RegExp>} */
const KINDS = {
  uploads: /^file\.(created|replaced)/,
  downloads: /^file\.downloaded/,
  removals: /^(file|directory)\.(moved|deleted|copied|purged)/,
  failures: /failed|denied|uncertain|stopped|stuck|missed|superseded|reminder/,
  logins: /^login/,
  flows: /^(flow|expectation|job)/,
  settings: /^object/,
};

/**
 * Returns the patterns for a path and all below it, or for a part of a name with `*`.
 * @param {string} text
 */
function patternsOf(text) {
  if (!text.startsWith("/")) return [`*${text}*`.replace(/[?[\]{}\\]/g, "\\$&").replace(/\*+/g, "*")];
  const path = text.replace(/\/+$/, "").replace(/[*?[\]{}\\]/g, "\\$&");
  return path ? [path, `${path}/**`] : [];
}

/**
 * Returns the beginning of a day in the browser's time zone, in Unix milliseconds.
 * @param {string} day
 * @param {number} laterDays
 */
function startOf(day, laterDays) {
  const date = new Date(`${day}T00:00:00`);
  return date.setDate(date.getDate() + laterDays);
}

/** @param {Filter} filter */
function queryOf({ path, file, account, share, flow, period, kind, since, until, association }) {
  const [start, end] = /^\d+-\d+$/.test(period) && !since && !until ? period.split("-") : [];
  // The server finds a plain part of a name in any case.
  const isName = !path.startsWith("/") && !path.includes("*");
  const types = Object.hasOwn(KINDS, kind) ? EVENT_TYPES.filter((type) => KINDS[kind].test(type)) : [];
  const pairs = [
    ...(isName ? [["name", path]] : patternsOf(path).map((pattern) => ["paths", pattern])),
    ["file", file],
    ["types", types.join(",")],
    ["actor", account || share || flow],
    ["association", association],
    ["since", start ?? Math.max(0, startOf(since, 0))],
    ["until", end ?? Math.max(1, startOf(until, 1))],
  ];
  return new URLSearchParams(pairs.filter(([, value]) => value).map((pair) => pair.map(String)));
}

/**
 * Returns what an event concerns, and its details.
 * @param {Item} event
 * @returns {[string, any[]]}
 */
function subjectOf({ type, data }) {
  const timeText = (/** @type {string | null} */ time) => (time ? formatTime(Date.parse(time)) : "…");
  if (type === "history.gap") return [say("gap", { from: timeText(data.from), to: timeText(data.to) }), []];
  if (type.startsWith("object.")) {
    const kind = say.has(`object_${data.kind}`) ? say(`object_${data.kind}`) : data.kind;
    const changed = type === "object.changed" ? [...Object.keys(data.new ?? {}), ...(data.secrets ?? [])] : [];
    // The `name` of a flow is the pattern of its results.
    const name = (data.kind !== "flow" && data.name) || (data.new ?? data.old)?.description;
    return [`${kind}: ${name || data.id}`, changed];
  }
  if (type.startsWith("expectation.")) {
    const count = say("partOf", { part: data.files, whole: say("fileCount", { count: data.minFiles }) });
    return [data.description || data.paths.join(", "), [count, timeText(data.deadline)]];
  }
  if (type === "flow.superseded") {
    const lost = data.lostCount > 0 && say("notInBin", { count: data.lostCount });
    return [data.versions?.[0]?.path ?? data.description, [say("fileCount", data), lost]];
  }
  const size = data.size ?? data.bytes;
  const details = [
    say.has(`decision_${data.decision}`) && say(`decision_${data.decision}`),
    data.complete === false ? say("partial", { size: formatSize(data.bytes) }) : size > 0 && formatSize(size),
    data.from && say("movedFrom", { path: data.from }),
    data.to && `→ ${data.to}`,
    data.credential &&
      [say(`credential_${data.credential.kind}`), data.credential.name ?? data.credential.id].join(" "),
    data.results?.length > 0 && `→ ${data.results[0].path}${data.resultCount > 1 ? " …" : ""}`,
    data.message ?? data.reason,
    data.count > 1 && say("attemptCount", { count: data.count }),
  ];
  return [data.path ?? data.source?.path ?? data.name ?? data.description ?? "", details];
}

/**
 * Returns the name of an event's actor, which leads to its page or to its other events.
 * @param {Item} event
 * @param {HistorySite} site
 */
function actorOf({ data: { actor, protocol, clientAddress } }, { href, pagesHref }) {
  const { kind, name, description, onBehalfOf } = actor ?? {};
  const title = say.has(`actor_${kind}`) ? say(`actor_${kind}`) : "";
  const text = description ? [title, description].filter(Boolean).join(": ") : title || name || "–";
  /** @type {Record<string, string>} */
  const pages = { flow: "flows", mirror: "mirrors", retention: "retention", user: "users" };
  const own = `${href}?${new URLSearchParams({ [kind === "link" ? "share" : "account"]: name })}`;
  const address = pagesHref && pages[kind] ? `${pagesHref}${pages[kind]}/${encodeURIComponent(name)}` : own;
  const details = [onBehalfOf && say("onBehalfOf", onBehalfOf), clientAddress && protocol, clientAddress];
  return twoLines(name ? element("a", { href: address }, visibleName(text)) : text, details.filter(Boolean).join(", "));
}

/**
 * @param {HistorySite} site
 * @returns {import("./resource_types.js").Column[]}
 */
export function columnsOf(site) {
  const subjectCell = (/** @type {Item} */ event) => {
    const [subject, details] = subjectOf(event);
    const association = site.associations && event.source.split("/").at(-1);
    const href = `${site.href}?${new URLSearchParams({ file: subject, ...(association && { association }) })}`;
    const shown = event.type.startsWith("file.") ? element("a", { href }, visibleName(subject)) : subject || "–";
    return twoLines(shown, details.filter(Boolean).join(", "));
  };
  return [
    { label: say("event"), show: ({ type }) => badge(eventTone(type), eventName(type)) },
    { label: say("subject"), kind: "wide", show: subjectCell },
    { label: say("actor"), kind: "wide", show: (event) => actorOf(event, site) },
    { label: say("time"), show: ({ time }) => timeOf(Date.parse(time)) },
  ];
}

/**
 * Returns the fields of the filter, which change `filter` in place.
 * @param {Filter} filter
 * @param {string[][] | undefined} associations
 * @param {() => void} changed
 */
function filterFields(filter, associations, changed) {
  const all = ["", say("all")];
  const kinds = Object.keys(KINDS).map((kind) => [kind, say(`kind_${kind}`)]);
  /** @type {import("/web/form_controls.js").Control} */
  const control = ({ value }, shared) => {
    const node = element("input", { ...shared, type: "date", value, max: "9999-12-31" });
    return { node, read: () => node.value };
  };
  const settings = [
    { name: "path", placeholder: say("pathPlaceholder") },
    ...(filter.share || filter.flow ? [] : [{ name: "account", placeholder: say("all") }]),
    ...(associations ? [{ name: "association", type: "choice", options: [all, ...associations] }] : []),
    { name: "kind", type: "choice", options: [all, ...kinds] },
    { name: "since", control },
    { name: "until", control },
  ];
  const described = settings.map((one) => ({ ...one, label: say(one.name), value: filter[one.name], isNarrow: true }));
  const fields = new FormFields(described, "filter");
  fields.root.addEventListener("input", () => {
    Object.assign(filter, fields.values());
    changed();
  });
  return fields.root;
}

/** @param {string} route */
async function download(route) {
  await saveResponse(await request("GET", route, { headers: { Accept: "text/csv" } }), "history.csv");
}

/**
 * Returns the view of the history.
 * @param {HTMLElement} opener
 * @param {HistorySite} site
 * @param {URLSearchParams} parameters Those of the address; see `FILTER_NAMES`.
 */
export function historyView(opener, site, parameters) {
  const filter = Object.fromEntries(FILTER_NAMES.map((name) => [name, parameters.get(name) ?? ""]));
  const route = () => `${site.route}?${queryOf(filter)}`.replace(/\?$/, "");
  const notes = banners();
  const read = async (/** @type {number} */ pageCount) => {
    /** @type {Item} */
    const page = await readPages(route(), pageCount);
    const [from, to] = filter.period.split("-").map((time) => formatTime(Number(time) || 0));
    const limits = [
      filter.share && say("ofLink"),
      filter.flow && say("ofFlow"),
      filter.file && say("ofFile", filter),
      to && !filter.since && !filter.until && say("ofPeriod", { from, to }),
    ];
    notes.show([
      ...limits.map((text) => text && ["idle", `${text} ${say("showAll")} →`, site.href]),
      page.unavailableNodes?.length && ["warn", say("nodeIsAway")],
    ]);
    // The server ends a page after some seconds, also if it has found nothing yet.
    Object.assign(table, { emptyText: say(page.cursor ? "emptySoFar" : "empty") });
    return page;
  };
  const columns = [...columnsOf(site), ...(site.columns ?? [])];
  const table = new Table({ label: say("title"), columns, read, emptyText: "" });
  const search = element("div", { class: "history-filter", role: "search" });
  /** @type {ReturnType<typeof setTimeout>} */
  let timer;
  const apply = () => {
    if (!search.isConnected) return;
    const query = String(new URLSearchParams(Object.entries(filter).filter(([, value]) => value)));
    history.replaceState(history.state, "", query ? `${site.href}?${query}` : site.href);
    view.refresh();
  };
  const changed = () => {
    clearTimeout(timer);
    timer = setTimeout(apply, FILTER_DELAY_MS);
  };
  const associations = Promise.resolve(site.associations).catch(() => undefined);
  associations.then((choices) => search.append(filterFields(filter, choices, changed)));
  const view = new LiveView({
    opener,
    title: say("title"),
    tools: [button("download", say("export"), () => view.run(() => download(route())))],
    parts: [notes, { root: search }, table],
    explain: (error) => visibleName(explainFault(error, undefined, site.explain)),
  });
  view.root.classList.add("resource-view");
  return view;
}
