// Saving of a flow: a new server and key from its form, and the question before it starts.

import { call } from "/web/api.js";
import { choose } from "/web/dialogs.js";
import { fingerprintOf } from "/web/fingerprints.js";
import { FieldError } from "/web/form_dialog.js";
import { formatSize, visibleName } from "/web/format.js";
import { TEMPORARY_NAMES, relatedName } from "./common_settings.js";
import { sentence } from "./job_health.js";
import { wordsOf } from "./resource_words.js";
import { banners, showNotice } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Collection} Collection */
/** @typedef {import("./resource_types.js").Item} Item */

const say = wordsOf("saving", {
  trustTitle: ["Is this the key of {host}?", "Ist das der Schlüssel von {host}?"],
  trustText: [
    "Its fingerprint is {fingerprint}. Ask the partner. No credentials are sent before you trust it.",
    "Sein Fingerabdruck ist {fingerprint}. Fragen Sie den Partner. Vorher werden keine Zugangsdaten gesendet.",
  ],
  trust: ["Trust this key", "Diesem Schlüssel vertrauen"],
  isUntrusted: ["The key of the server is not confirmed.", "Der Schlüssel des Servers ist nicht bestätigt."],
  testFailed: ["The test has failed: {reason}", "Der Test ist fehlgeschlagen: {reason}"],
  keyFault: [
    "This is no public OpenPGP key that can encrypt.",
    "Das ist kein öffentlicher OpenPGP-Schlüssel zum Verschlüsseln.",
  ],
  existingTitle: [
    "Send {count} existing file to {place}?|Send {count} existing files to {place}?",
    "{count} vorhandene Datei nach {place} senden?|{count} vorhandene Dateien nach {place} senden?",
  ],
  existingText: [
    "The flow is saved, and paused until you decide. These files take {size}, and include {path}.",
    "Der Ablauf ist gespeichert und wartet auf Ihre Entscheidung. Die Dateien haben {size}; eine ist {path}.",
  ],
  unknownTitle: ["Start without a preview?", "Ohne Vorschau starten?"],
  unknownText: [
    "The flow is saved, and paused until you decide. Its files cannot be counted: {reason}",
    "Der Ablauf ist gespeichert und wartet auf Ihre Entscheidung. Seine Dateien lassen sich nicht zählen: {reason}",
  ],
  startTitle: ["Start this flow?", "Diesen Ablauf starten?"],
  startText: [
    "The flow is saved, and paused until you decide.",
    "Der Ablauf ist gespeichert und wartet auf Ihre Entscheidung.",
  ],
  redirectedTitle: ["New destination", "Neues Ziel"],
  destination: ["At the partner, files arrive in {path}.", "Beim Partner kommen die Dateien in {path} an."],
  missingDestination: [
    "At the partner, files arrive in {path}. That folder does not exist, so check the path.",
    "Beim Partner kommen die Dateien in {path} an. Diesen Ordner gibt es nicht; prüfen Sie den Pfad.",
  ],
  paused: ["Keep it paused", "Pausiert lassen"],
  onlyNew: ["Only new files", "Nur neue Dateien"],
  sendAll: ["Send them", "Senden"],
  start: ["Start", "Starten"],
});

/** Value of the choice of a target for a server that the form describes. */
export const NEW_SERVER = "new";
/** Settings by whose change a flow may take files that it has left alone so far, or put them elsewhere. */
const REACHING = ["from", "to", "match", "startWith"];

/**
 * Creates or corrects the target of the form, and tests it. Returns its ID.
 * @param {Item} server
 * @param {Item} memo
 */
async function saveServer({ kind, ...server }, memo) {
  const [, host, port] = /^([^:]+|\[.+\]):(\d+)$/.exec(server.host) ?? [];
  Object.assign(server, { host: (host ?? server.host).replace(/^\[|\]$/g, ""), port: port ? Number(port) : null });
  try {
    const isKnown = memo.target?.kind === kind;
    if (memo.target && !isKnown) await call("DELETE", `/targets/${memo.target.id}`);
    const settings = { name: server.host, ...server };
    const moved = kind === "sftp" && isKnown && (memo.target.host !== server.host || port) ? { hostKey: null } : {};
    const route = isKnown ? `/targets/${memo.target.id}` : "/targets";
    if (!isKnown) memo.target = undefined;
    memo.target = await call(
      isKnown ? "PATCH" : "POST",
      route,
      isKnown ? { ...settings, ...moved } : { kind, ...settings },
    );
  } catch (/** @type {any} */ error) {
    if (error.status !== 400) throw error;
    throw new FieldError(
      `server.${["username", "password"].includes(error.field) ? error.field : "host"}`,
      visibleName(error.message),
    );
  }
  const route = `/targets/${memo.target.id}`;
  let { error, hostKey } = await call("POST", `${route}/test`, { write: false });
  if (hostKey && memo.target.hostKey === null) {
    const values = {
      host: visibleName(server.host),
      fingerprint: (await fingerprintOf(hostKey.split(" ")[1])) ?? hostKey,
    };
    const choices = [{ label: say("trust"), value: true, isDangerous: true }];
    if (!(await choose(say("trustTitle", values), say("trustText", values), choices))) {
      throw new FieldError("server.host", say("isUntrusted"));
    }
    memo.target = await call("PATCH", route, { hostKey });
    ({ error } = await call("POST", `${route}/test`, { write: false }));
  }
  if (error) throw new FieldError("server.host", visibleName(say("testFailed", { reason: error })));
  return memo.target.id;
}

/**
 * Imports the partner's key, unless the form has done that already. Returns its ID.
 * @param {string} armored
 * @param {string} name
 * @param {Item} memo
 */
async function saveKey(armored, name, memo) {
  if (memo.armored !== armored) {
    const refused = (/** @type {any} */ error) =>
      Promise.reject(error.status === 400 ? new FieldError("partnerKey", say("keyFault")) : error);
    memo.key = await call("POST", "/keys", { name, armored }).catch(refused);
    memo.armored = armored;
    memo.keyIds = [...(memo.keyIds ?? []), memo.key.id];
  }
  return memo.key.id;
}

/**
 * Deletes the target and the keys that a form has created, unless its saved flow uses them.
 * @param {Item} memo
 */
export async function removeUnused({ target, keyIds = [], flow }) {
  const isUnused = (/** @type {string} */ id) => !JSON.stringify(flow ?? {}).includes(id);
  if (target && isUnused(target.id)) await call("DELETE", `/targets/${target.id}`);
  for (const id of keyIds.filter(isUnused)) await call("DELETE", `/keys/${id}`);
}

/**
 * Returns the resolved destination and the warnings of a preview, or undefined if it has neither.
 * @param {Item} preview
 * @returns {HTMLElement | undefined}
 */
export function previewNotes({ destination, warnings = [] }) {
  const notes = banners();
  const [tone, text] = destination?.exists === false ? ["warn", "missingDestination"] : ["idle", "destination"];
  notes.show([
    destination && [tone, say(text, destination)],
    ...warnings.map((/** @type {string} */ warning) => ["warn", sentence(warning)]),
  ]);
  return notes.root.hidden ? undefined : notes.root;
}

/** @type {(flow: Item, at: Collection) => Promise<Item>} */
function readPreview(flow, at) {
  return call("POST", `${at.routeOf(flow.id)}/preview`).catch((error) => ({ reason: at.explain(error) }));
}

/**
 * Returns the change that starts a paused flow, or undefined if the user keeps it paused.
 * @param {Item} flow
 * @param {Collection} at
 * @param {boolean} isNew
 */
async function askToStart(flow, at, isNew) {
  const start = { enabled: true };
  const preview = await readPreview(flow, at);
  const [notes, isEmpty] = [previewNotes(preview), preview.count === 0];
  if (isEmpty && !notes) return start;
  const choices = [
    { label: say("paused"), value: undefined },
    ...(isNew && !isEmpty ? [{ label: say("onlyNew"), value: { ...start, startWith: "new" } }] : []),
    { label: say(preview.count > 0 ? "sendAll" : "start"), value: start },
  ];
  if (isEmpty) return choose(say("startTitle"), say("startText"), choices, notes);
  if (preview.reason) return choose(say("unknownTitle"), visibleName(say("unknownText", preview)), choices);
  const place = flow.to.target ? relatedName(at, "targets", flow.to.target) : flow.to.path;
  const text = say("existingText", { size: formatSize(preview.bytes), path: preview.items[0]?.path ?? flow.from.path });
  return choose(visibleName(say("existingTitle", { count: preview.count, place })), visibleName(text), choices, notes);
}

/** @type {(flow: Item, change: Item) => boolean} */
function excludesLess(flow, change) {
  const [before, after] = [flow, change].map(({ exclude }) => exclude ?? TEMPORARY_NAMES);
  return "exclude" in change && before.some((/** @type {string} */ pattern) => !after.includes(pattern));
}

/** @type {NonNullable<import("./resource_types.js").Resource["submit"]>} */
export async function submitFlow({ server, partnerKey, ...body }, flow, at, memo) {
  // It has only proposed the two sides.
  delete body.purpose;
  // During an upgrade, the home node may not know this field.
  if (!flow && !body.everyVersion) delete body.everyVersion;
  for (const side of ["from", "to"].filter((one) => body[one]?.target === NEW_SERVER)) {
    body[side] = { ...body[side], target: await saveServer(server, memo) };
    at.related.targets?.push(memo.target);
  }
  if (partnerKey) {
    const key = await saveKey(partnerKey, relatedName(at, "targets", body.to.target), memo);
    body.steps = [...(body.steps ?? []), { kind: "encrypt", keys: [key] }];
  }
  // The repair of its target starts a flow that a refused login has stopped.
  const mayRun = flow?.enabled || flow?.status?.health?.faults?.[0]?.subject === "target";
  // The server counts the files of a paused flow, which takes none meanwhile.
  const mayReachMore = !flow || (mayRun && (excludesLess(flow, body) || REACHING.some((name) => name in body)));
  if (!mayReachMore) {
    const changed = await at.requests.change(flow.id, body);
    // Enabling the flow later shows no preview.
    const notes = "to" in body && previewNotes(await readPreview(flow, at));
    if (notes) await showNotice(say("redirectedTitle"), notes);
    return changed;
  }
  const paused = { ...body, enabled: false };
  const saved = /** @type {Item} */ (await (flow ? at.requests.change(flow.id, paused) : at.requests.create(paused)));
  memo.flow = saved;
  const change = await askToStart(saved, at, !flow);
  // The flow exists, so a failure must not leave its form open for a second one.
  if (change) await at.run(() => at.requests.change(saved.id, change));
  return saved;
}
