// Description of API keys, which the API calls users.

import { call } from "/web/api.js";
import { FieldError, showValues } from "/web/form_dialog.js";
import { timeOf, twoLines } from "/web/table.js";
import { DESCRIPTION, expiryStateOf } from "./common_settings.js";
import { wordsOf } from "./resource_words.js";
import { FILE_SCOPES, MANAGEMENT_SCOPES, PROGRAM_SCOPES, scopeName, scopeOptions, splitScopes } from "./scopes.js";
import { code, confirm } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Item} Item */

const say = wordsOf("users", {
  text: [
    "Programs use the REST API with a key. Give each its own, with only the rights that it needs.",
    "Programme nutzen die REST-API mit einem Schlüssel. Geben Sie jedem einen eigenen, nur mit den nötigen Rechten.",
  ],
  empty: ["There are no API keys yet.", "Es gibt noch keine API-Schlüssel."],
  add: ["New API key", "Neuer API-Schlüssel"],
  deleteText: [
    "Its tokens and links end at once, and its webhooks, mirrors and flows stop.",
    "Seine Tokens und Links enden sofort, seine Webhooks, Spiegel und Abläufe halten an.",
  ],
  disableText: [
    "Its tokens and links stop working, and so do its webhooks, mirrors and flows.",
    "Seine Tokens und Links funktionieren nicht mehr, ebenso seine Webhooks, Spiegel und Abläufe.",
  ],
  descriptionPlaceholder: ["Program that uses it", "Programm, das ihn nutzt"],
  root: ["Folder", "Ordner"],
  expiresAt: ["Valid until", "Gültig bis"],
  expiresAtHint: ["Empty for no end.", "Leer für unbegrenzt."],
  expiresAtFault: ["Choose a day in the future.", "Wählen Sie einen Tag in der Zukunft."],
  scopes: ["Rights", "Rechte"],
  noScopes: ["Select at least one right.", "Wählen Sie mindestens ein Recht."],
  scopeCount: ["{count} right|{count} rights", "{count} Recht|{count} Rechte"],
  furtherFold: ["Further rights", "Weitere Rechte"],
  furtherScopes: ["The key may also", "Der Schlüssel darf außerdem"],
  associationKey: ["Association key", "Association-Key"],
  accessKey: ["Access key", "Access-Key"],
  secretKey: ["Secret key", "Secret-Key"],
  keysTitle: ["Keys for the program", "Schlüssel für das Programm"],
  keysText: [
    "Copy the secret key now. It is not shown again.",
    "Kopieren Sie den Secret-Key jetzt. Er wird nicht noch einmal angezeigt.",
  ],
  rotate: ["Replace the secret key", "Secret-Key ersetzen"],
  rotateText: [
    "The old key and its tokens stop working at once.",
    "Der alte Schlüssel und seine Tokens funktionieren sofort nicht mehr.",
  ],
});

const LISTED_SCOPES_MAX_COUNT = 3;

/** @param {Item} keys */
function showKeys(keys) {
  const values = ["associationKey", "accessKey", "secretKey"].map((name) => [say(name), keys[name]]);
  return showValues(say("keysTitle"), say("keysText"), values);
}

/** @param {Item} key */
function summaryOf(key) {
  const scopes = splitScopes(key.scopes);
  const isLong = scopes.length > LISTED_SCOPES_MAX_COUNT;
  return isLong ? say("scopeCount", { count: scopes.length }) : scopes.map(scopeName).join(", ");
}

/** @type {(key: Item) => string[]} */
const fileScopesOf = (key) => splitScopes(key.scopes).filter((scope) => FILE_SCOPES.includes(scope));
/** @type {(key: Item) => string[]} */
const furtherScopesOf = (key) => splitScopes(key.scopes).filter((scope) => !FILE_SCOPES.includes(scope));

/** @type {import("./resource_types.js").Resource} */
export const API_KEYS = {
  name: "users",
  hasDependents: true,
  say,
  nameOf: ({ description, accessKey }) => description || accessKey,
  noteOf: ({ description, accessKey }) => description && code(accessKey),
  stateOf: expiryStateOf,
  columns: () => [
    { label: say("root"), kind: "wide", show: (key) => twoLines(key.root, summaryOf(key)) },
    { label: say("expiresAt"), show: ({ expiresAt }) => timeOf(expiresAt) },
  ],
  settings: ({ site }, key) => [
    { ...DESCRIPTION, isFormOnly: true },
    { name: "root", initial: "/", isRequired: true, isNarrow: true, fault: "pathFault" },
    { name: "expiresAt", type: "date", isNarrow: true },
    {
      name: "scopes",
      type: "flags",
      initial: ["file.list", "file.read"],
      options: scopeOptions(FILE_SCOPES, fileScopesOf(key ?? {}), site),
      toForm: fileScopesOf,
    },
    {
      name: "furtherScopes",
      type: "flags",
      fold: "further",
      options: scopeOptions([...PROGRAM_SCOPES, ...MANAGEMENT_SCOPES], furtherScopesOf(key ?? {}), site),
      toForm: furtherScopesOf,
    },
  ],
  prepare: ({ scopes, furtherScopes, ...body }, values) => {
    const all = [...values.scopes, ...values.furtherScopes];
    if (all.length === 0) throw new FieldError("scopes", say("noScopes"));
    if (body.expiresAt && body.expiresAt < Date.now()) throw new FieldError("expiresAt", say("expiresAtFault"));
    return scopes === undefined && furtherScopes === undefined ? body : { ...body, scopes: all.join(" ") };
  },
  facts: ({ accessKey }) => [[say("accessKey"), code(accessKey)]],
  actions: (key, at) => {
    const history = at.site.historyHref?.({ account: key.accessKey });
    const rotate = async () => {
      if (!(await confirm(`${say("rotate")}?`, say("rotateText"), say("rotate")))) return;
      await showKeys(await call("POST", `${at.routeOf(key.id)}/rotate`));
    };
    const reading = { isMain: true, isReading: true };
    return [
      history && { icon: "history", label: say("history"), ...reading, run: () => location.assign(history) },
      { icon: "key", label: say("rotate"), run: rotate },
    ];
  },
  created: showKeys,
};
