// Description of associations, which are the operator's customers.

import { associationSections, viewInAssociation } from "./console_association.js";
import { rememberNames } from "./console_names.js";
import { consoleForm, siteAt, usageOf } from "./console_parts.js";
import { learnNodeNames, nodeLink, nodeName } from "./console_status.js";
import { call, readPages } from "/web/api.js";
import { LIMITS } from "/web/common_settings.js";
import { FieldError } from "/web/form_dialog.js";
import { formatNumber } from "/web/format.js";
import { detailView } from "/web/resource_views.js";
import { wordsOf } from "/web/resource_words.js";
import { language, t } from "/web/texts.js";
import { code, section } from "/web/view_parts.js";

/** @typedef {import("/web/resource_types.js").Collection} Collection */
/** @typedef {import("/web/resource_types.js").Item} Item */
/** @typedef {import("/web/resource_types.js").Values} Values */

const say = wordsOf("associations", {
  title: ["Associations", "Kunden"],
  text: [
    "An association is a customer: one directory tree with its accounts and API keys.",
    "Jeder Kunde (Association) hat einen Verzeichnisbaum mit eigenen Konten und API-Schlüsseln.",
  ],
  empty: ["There are no associations yet.", "Es gibt noch keine Kunden."],
  add: ["New association", "Neuer Kunde"],
  deleteText: [
    "All its files, accounts and API keys are deleted. Nobody can restore them.",
    "Alle Dateien, Konten und API-Schlüssel werden gelöscht. Niemand kann sie wiederherstellen.",
  ],
  disableText: [
    "All its sessions and transfers end at once. Its accounts, API keys and links stop working. Its files stay.",
    "Alle Sitzungen enden sofort. Konten, API-Schlüssel und Links funktionieren nicht mehr. Die Dateien bleiben.",
  ],
  typeName: ["Type its name to confirm", "Zur Bestätigung den Namen eingeben"],
  nameDiffers: ["That is not the name of this association.", "Das ist nicht der Name dieses Kunden."],
  beingDeleted: ["Is being deleted", "Wird gelöscht"],
  handle: ["Short name", "Kurzname"],
  handleHint: [
    "For logins such as anna@acme. It never passes to another association.",
    "Für Anmeldungen wie anna@acme. Er geht nie an einen anderen Kunden über.",
  ],
  handleFault: ["Use 2 to 16 small letters, digits and “-”.", "Erlaubt sind 2 bis 16 Kleinbuchstaben, Ziffern, „-“."],
  handleTaken: ["Another association has or had this short name.", "Ein anderer Kunde hat oder hatte diesen Namen."],
  home: ["Home node", "Heimatknoten"],
  homeHint: ["This node stores the files.", "Dieser Knoten speichert die Dateien."],
  associationCount: ["{count} association|{count} associations", "{count} Kunde|{count} Kunden"],
  copies: ["Copies of each file", "Kopien jeder Datei"],
  keepingFold: ["Bin and history", "Papierkorb und Verlauf"],
  binDays: ["Days in the bin", "Tage im Papierkorb"],
  binDaysHint: ["With 0, deleted files are gone at once.", "Bei 0 sind gelöschte Dateien sofort weg."],
  minPasswordLength: ["Shortest new password", "Kürzestes neues Passwort"],
  historyDays: ["Days in the history", "Tage im Verlauf"],
  shortensBinText: [
    "Files that have been in the bin for longer are deleted for good.",
    "Dateien, die länger im Papierkorb liegen, werden endgültig gelöscht.",
  ],
  shortensHistoryText: [
    "Older events of the history are deleted for good.",
    "Ältere Ereignisse des Verlaufs werden endgültig gelöscht.",
  ],
  keepReplaced: ["Keep replaced files in the bin too", "Auch ersetzte Dateien im Papierkorb aufbewahren"],
  webFold: ["Links and web pages", "Links und Webseiten"],
  sharing: ["Accounts may share links", "Konten dürfen Links teilen"],
  corsOrigins: ["Web pages that may call the API", "Webseiten, die die API aufrufen dürfen"],
  corsOriginsPlaceholder: ["https://app.example.com", "https://app.example.com"],
  corsOriginsHint: ["One origin a line (CORS).", "Ein Origin pro Zeile (CORS)."],
  corsOriginsFault: [
    "Enter up to 32 origins such as https://app.example.com, in small letters and without a path.",
    "Geben Sie bis zu 32 Origins wie https://app.example.com ein, kleingeschrieben und ohne Pfad.",
  ],
  details: ["Details", "Details"],
  apiKeys: ["API keys", "API-Schlüssel"],
});

const ROUTE = "/admin/associations";
const ORDER = new Intl.Collator(language, { numeric: true });
const HANDLE_MAX_LENGTH = 16;
const DAYS = { type: "number", min: 0, max: 3650, isNarrow: true, fold: "keeping" };
const BIN_DAYS_DEFAULT = 7;
const HISTORY_DAYS_DEFAULT = 90;
const QUOTAS = ["maxBytes", "maxFiles"];

/**
 * Proposes the first word of the name.
 * @param {Values} values
 */
function proposeHandle({ name }) {
  const plain = name.normalize("NFD").replace(/\p{M}/gu, "").toLowerCase().replaceAll("ß", "ss");
  return /[a-z0-9]{2,}/.exec(plain)?.[0].slice(0, HANDLE_MAX_LENGTH) ?? "";
}

/** Returns the nodes that can take an association, the emptiest first. */
async function usableNodes() {
  // Without a leader the cluster has no such list, and the associations can still be listed.
  /** @type {{items: Item[]}} */
  const { items } = await readPages("/admin/nodes").catch(() => ({ items: [] }));
  const usable = items.filter(({ drained, isDown }) => !drained && !isDown);
  return usable.sort((one, other) => one.associations - other.associations);
}

/**
 * Creates an association with all its settings, or none: the API takes the settings only in a second request.
 * @param {Values} body
 */
async function create({ name, home, ...settings }) {
  const { id } = await call("POST", ROUTE, { name, home: home ?? (await usableNodes())[0]?.id });
  try {
    return await call("PATCH", `${ROUTE}/${id}`, settings);
  } catch (error) {
    await call("PATCH", `${ROUTE}/${id}`, { enabled: false });
    await call("DELETE", `${ROUTE}/${id}`);
    throw error;
  }
}

/**
 * Deletes an association after the operator has typed its name.
 * @param {Item} association
 * @param {Collection} at
 */
async function remove(association, at) {
  const isDeleted = await consoleForm(t("deleteTitle", { what: t("quoted", { name: at.nameOf(association) }) }), {
    text: say("deleteText"),
    fields: [{ name: "typed", label: say("typeName") }],
    action: t("deleteForever"),
    isDangerous: true,
    save: ({ typed }) => {
      if (typed !== association.name.trim()) throw new FieldError("typed", say("nameDiffers"));
      return at.requests.remove(association.id);
    },
  });
  if (isDeleted) location.replace("#associations");
}

/** @param {Item} node */
function homeOption({ id, associations }) {
  return [id, `${nodeName(id)} (${say("associationCount", { count: associations })})`];
}

/** @type {import("/web/resource_types.js").Resource} */
export const ASSOCIATIONS = {
  name: "associations",
  say,
  uses: ["nodes"],
  nameOf: ({ name }) => name,
  noteOf: ({ handle, isBeingDeleted }) => (isBeingDeleted ? say("beingDeleted") : handle && `@${handle}`),
  isFixed: ({ isBeingDeleted }) => isBeingDeleted,
  columns: () => [
    { label: t("stored"), show: usageOf },
    { label: t("entries"), kind: "number", show: ({ usage }) => (usage ? formatNumber(usage.files) : "–") },
    { label: t("accounts"), kind: "number", show: ({ ftpAccounts }) => formatNumber(ftpAccounts) },
    { label: say("apiKeys"), kind: "number", show: ({ apiUsers }) => formatNumber(apiUsers) },
  ],
  settings: ({ related: { nodes = [] } }, association) => [
    { name: "name", isRequired: true, isFormOnly: true },
    // The API can replace a handle, but not remove it.
    { name: "handle", isRequired: Boolean(association?.handle), follow: association ? undefined : proposeHandle },
    ...LIMITS.map((limit) => (QUOTAS.includes(limit.name) ? { ...limit, fold: undefined, isFormOnly: true } : limit)),
    !association && nodes.length > 1 && { name: "home", type: "choice", options: nodes.map(homeOption) },
    { name: "binDays", placeholder: String(BIN_DAYS_DEFAULT), isFormOnly: true, ...DAYS },
    { name: "minPasswordLength", type: "number", min: 0, max: 64, isNarrow: true },
    { name: "historyDays", placeholder: String(HISTORY_DAYS_DEFAULT), ...DAYS },
    { name: "keepReplaced", type: "flag", initial: true },
    { name: "sharing", type: "flag", initial: true, fold: "web" },
    { name: "corsOrigins", type: "list", keepsEmpty: true, fold: "web" },
  ],
  lossOf: (before, { binDays, historyDays }) =>
    [
      (binDays ?? BIN_DAYS_DEFAULT) < before.binDays && say("shortensBinText"),
      (historyDays ?? HISTORY_DAYS_DEFAULT) < before.historyDays && say("shortensHistoryText"),
    ]
      .filter(Boolean)
      .join(" "),
  faults: [{ code: "already-exists", field: "handle", setting: "handle", text: "handleTaken" }],
  facts: ({ id, home, copies, wantedCopies }) => [
    [t("associationKey"), code(id)],
    home && [say("home"), nodeLink(home)],
    [say("copies"), t("copiesOfWanted", { copies, wantedCopies })],
  ],
  actions: (association, at) => {
    const { id, enabled, isBeingDeleted } = association;
    const opening = (/** @type {string} */ href) => ({ isReading: true, run: () => location.assign(href) });
    const deletion = { icon: "bin", label: t("delete"), isDangerous: true, run: () => remove(association, at) };
    return [
      { icon: "history", label: t("history"), isMain: true, ...opening(`#history?association=${id}`) },
      { icon: "bin", label: t("bin"), ...opening(`#associations/${id}/bin`) },
      // The server deletes only an association that is disabled.
      !enabled && !isBeingDeleted && deletion,
    ];
  },
  sections: associationSections,
};

export function associationsSite() {
  const list = async (/** @type {number} */ pageCount) => {
    /** @type {{items: Item[], cursor?: string}} */
    const page = await readPages(ROUTE, pageCount);
    page.items.sort((one, other) => ORDER.compare(one.name, other.name));
    return page;
  };
  return siteAt("associations", {
    requests: { list, create },
    // The question of other resources is too easy to confirm.
    allows: (verb) => verb !== "delete",
    related: usableNodes,
    complete: (items) => {
      rememberNames(items);
      return learnNodeNames();
    },
    textsOf: ({ id, handle }) => [id, handle],
  });
}

/**
 * Returns the view of an association, or of what the rest of the address names in it.
 * @param {HTMLElement} opener
 * @param {string} key
 * @param {string[]} below
 */
export function associationView(opener, key, below) {
  const inner = viewInAssociation(opener, key, below);
  if (inner) return inner;
  const view = detailView(opener, ASSOCIATIONS, associationsSite(), key);
  // Operators come for the usage and the accounts, so the settings follow those.
  const details = section(say("details"), { root: view.root.querySelector(".facts") });
  view.root.querySelector(".sections").append(details.root);
  return view;
}
