// Bar chart of the hourly sums, for a day, a week or a month. Each bar leads into the history.

import { call, request } from "/web/api.js";
import { button, element } from "/web/dom.js";
import { formatNumber, formatSize } from "/web/format.js";
import { badge, updateChildren } from "/web/table.js";
import { language } from "/web/texts.js";
import { wordsOf } from "./resource_words.js";
import { saveResponse, section } from "./view_parts.js";

/** @typedef {Record<string, number>} Sums */
/** @typedef {{start: number, end: number, sums: Sums}} Bar */
/** @typedef {{series: string[], format: (value: number) => string}} Measure */

const say = wordsOf("traffic", {
  period: ["Period", "Zeitraum"],
  day: ["Today", "Heute"],
  week: ["7 days", "7 Tage"],
  month: ["30 days", "30 Tage"],
  measure: ["Values", "Werte"],
  files: ["Files", "Dateien"],
  bytes: ["Bytes", "Bytes"],
  uploads: ["Received", "Empfangen"],
  downloads: ["Downloaded", "Abgeholt"],
  uploadedBytes: ["Received", "Empfangen"],
  downloadedBytes: ["Downloaded", "Abgeholt"],
  jobs: ["Jobs done", "Erledigte Aufträge"],
  failures: ["Failed", "Gescheitert"],
  export: ["CSV", "CSV"],
  receivedToday: ["Received today", "Heute empfangen"],
  downloadedToday: ["Downloaded today", "Heute abgeholt"],
  jobsToday: ["Jobs done today", "Heute erledigt"],
  failedToday: ["Failed today", "Heute gescheitert"],
  failedNote: ["transfers and jobs", "Übertragungen und Aufträge"],
  jobsNote: ["by flows", "von Abläufen"],
});

const HOUR_MS = 3_600_000;
/** The sums of many associations take a while, and change little. */
const MAX_AGE_MS = 15_000;
/** @type {Record<string, number>} */
const DAYS = { day: 1, week: 7, month: 30 };
/** @type {Record<string, Measure>} */
const MEASURES = {
  files: { series: ["uploads", "downloads", "failures"], format: formatNumber },
  bytes: { series: ["uploadedBytes", "downloadedBytes"], format: formatSize },
  jobs: { series: ["jobs", "failures"], format: formatNumber },
};

/**
 * Returns the beginning of a day in the browser's time zone, counted from today.
 * @param {number} offset
 */
export function dayStart(offset = 0) {
  const date = new Date();
  date.setHours(0, 0, 0, 0);
  return date.setDate(date.getDate() + offset);
}

/**
 * @param {Sums[]} rows
 * @param {string} name
 */
function totalOf(rows, name) {
  return rows.reduce((sum, row) => sum + (row[name] ?? 0), 0);
}

/**
 * Returns the tiles of today from its rows.
 * @param {Sums[]} rows
 * @param {string} historyHref Address of the history, without a query.
 */
export function todayTiles(rows, historyHref) {
  /** @type {(label: string, name: string, note: string, kind: string) => object} */
  const tile = (label, name, note, kind) => ({
    label: say(label),
    value: formatNumber(totalOf(rows, name)),
    note,
    href: `${historyHref}?${new URLSearchParams({ kind, period: `${dayStart()}-${dayStart(1)}` })}`,
  });
  return [
    tile("receivedToday", "uploads", formatSize(totalOf(rows, "uploadedBytes")), "uploads"),
    tile("downloadedToday", "downloads", formatSize(totalOf(rows, "downloadedBytes")), "downloads"),
    tile("jobsToday", "jobs", say("jobsNote"), "flows"),
    tile("failedToday", "failures", say("failedNote"), "failures"),
  ];
}

/**
 * Returns a bar for each hour of today, or for each of the last days.
 * @param {Sums[]} rows
 * @param {number} days
 * @param {string[]} series
 * @returns {Bar[]}
 */
function barsOf(rows, days, series) {
  const count = days === 1 ? Math.round((dayStart(1) - dayStart()) / HOUR_MS) : days;
  const startOf = (/** @type {number} */ index) =>
    days === 1 ? dayStart() + index * HOUR_MS : dayStart(index + 1 - days);
  return Array.from({ length: count }, (_, index) => {
    const [start, end] = [startOf(index), startOf(index + 1)];
    const own = rows.filter(({ hour }) => hour >= start && hour < end);
    return { start, end, sums: Object.fromEntries(series.map((name) => [name, totalOf(own, name)])) };
  });
}

/**
 * Returns the top of an axis: the first of 2, 4, 6, 10, 20, … that is not below a value, so that its half is round.
 * @param {number} value
 */
function axisTop(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 2)));
  return power * ([2, 4, 6].find((factor) => factor * power >= value) ?? 10);
}

/**
 * @param {Bar[]} bars
 * @param {Measure} measure
 * @param {(bar: Bar) => string} hrefOf
 */
function draw(bars, { series, format }, hrefOf) {
  const isHourly = bars[0].end - bars[0].start === HOUR_MS;
  /** @type {Intl.DateTimeFormatOptions} */
  const style = isHourly
    ? { hour: "2-digit", minute: "2-digit", hourCycle: "h23" }
    : { day: "numeric", month: "short" };
  const labelOf = new Intl.DateTimeFormat(language, style).format;
  const top = axisTop(Math.max(...bars.flatMap(({ sums }) => Object.values(sums))));
  const columns = bars.map((bar, index) => {
    const values = series.map((name) => `${say(name)} ${format(bar.sums[name])}`);
    const parts = series.map((name) => {
      const part = element("span", { class: `part ${name}` });
      part.style.height = bar.sums[name] > 0 ? `max(2px, ${(100 * bar.sums[name]) / top}%)` : "0";
      return part;
    });
    const lines = [element("strong", {}, labelOf(bar.start)), ...values.map((text) => element("span", {}, text))];
    const tip = element("span", { class: `tip ${2 * index < bars.length ? "after" : "before"}` }, lines);
    const isLabelled =
      (isHourly ? index : bars.length - 1 - index) % Math.ceil(bars.length / 4.5) === (isHourly ? 0 : 1);
    const label = isLabelled && element("span", { class: "tick", "aria-hidden": "true" }, labelOf(bar.start));
    return element("a", { href: hrefOf(bar) }, parts, tip, label);
  });
  const axis = [top, top / 2, 0].map((value) => element("span", {}, format(value)));
  const sums = bars.map((bar) => bar.sums);
  return [
    element("p", { class: "legend" }, series.map((name) => badge(name, `${say(name)} ${format(totalOf(sums, name))}`))),
    element("div", { class: "axis", "aria-hidden": "true" }, axis),
    element("div", { class: "bars" }, columns),
  ];
}

/**
 * Returns a section with the chart.
 * @param {string} title
 * @param {{route: string, historyHref: string, flow?: string, association?: string}} source
 * @param {(action: () => unknown) => unknown} run Runs an action of the user.
 * @returns {import("./resource_types.js").Part}
 */
export function trafficSection(title, { route, historyHref, flow, association }, run) {
  const root = element("div", { class: "chart" });
  let [readAt, readCount] = [0, 0];
  /** @type {(name: string, choices: string[], chosen: string) => HTMLSelectElement} */
  const select = (name, choices, chosen) => {
    const options = choices.map((value) => element("option", { value, selected: value === chosen }, say(value)));
    return element("select", { "aria-label": say(name), onchange: () => run(() => (readAt = 0)) }, options);
  };
  const [period, measure] = [
    select("period", Object.keys(DAYS), "month"),
    select("measure", ["files", "bytes"], "files"),
  ];
  const routeBy = (/** @type {string} */ by) => {
    const since = String(dayStart(1 - DAYS[period.value]));
    return `${route}?${new URLSearchParams({ since, by, ...(flow && { flow }), ...(association && { association }) })}`;
  };
  const hrefOf = (/** @type {Bar} */ { start, end }) => {
    const filter = { period: `${start}-${end}`, ...(flow && { flow }), ...(association && { association }) };
    return `${historyHref}?${new URLSearchParams(filter)}`;
  };
  const refresh = async () => {
    if (route.startsWith("/admin") && !association && Date.now() - readAt < MAX_AGE_MS) return;
    const number = (readCount += 1);
    const { items } = await call("GET", routeBy("hour"));
    if (number !== readCount) return;
    readAt = Date.now();
    const shown = MEASURES[flow ? "jobs" : measure.value];
    updateChildren(root, draw(barsOf(items, DAYS[period.value], shown.series), shown, hrefOf));
  };
  const save = async () => {
    const response = await request("GET", routeBy("hour,association,protocol"), { headers: { Accept: "text/csv" } });
    await saveResponse(response, "traffic.csv");
  };
  const exporter = button("download", say("export"), () => run(save), { class: "button small" });
  return section(title, { root, refresh }, period, !flow && measure, exporter);
}
