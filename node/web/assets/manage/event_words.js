// Types of events in words.

import { wordsOf } from "./resource_words.js";

/** English and German name of each type, and its tone. */
const TYPES = {
  "file.created": ["File arrived", "Datei angekommen", "good"],
  "file.replaced": ["File replaced", "Datei ersetzt", "good"],
  "file.downloaded": ["File downloaded", "Datei heruntergeladen", "good"],
  "file.moved": ["File moved", "Datei verschoben", "idle"],
  "file.copied": ["File copied", "Datei kopiert", "idle"],
  "file.purged": ["Removed from the bin", "Aus dem Papierkorb entfernt", "idle"],
  "file.deleted": ["File deleted", "Datei gelöscht", "idle"],
  "directory.created": ["Folder created", "Ordner angelegt", "idle"],
  "directory.moved": ["Folder moved", "Ordner verschoben", "idle"],
  "directory.deleted": ["Folder deleted", "Ordner gelöscht", "idle"],
  "transfer.failed": ["Transfer failed", "Übertragung gescheitert", "bad"],
  "access.denied": ["Access denied", "Zugriff verweigert", "bad"],
  "login.succeeded": ["Logged in", "Angemeldet", "idle"],
  "login.failed": ["Login failed", "Anmeldung gescheitert", "bad"],
  "flow.succeeded": ["Job done", "Auftrag erledigt", "good"],
  "flow.failed": ["Job failed", "Auftrag gescheitert", "bad"],
  "flow.uncertain": ["Job uncertain", "Auftrag ungewiss", "warn"],
  "flow.decided": ["Job decided", "Auftrag entschieden", "idle"],
  "flow.superseded": ["Replaced or deleted before delivery", "Vor Zustellung ersetzt oder gelöscht", "warn"],
  "flow.stopped": ["Flow stopped", "Ablauf angehalten", "bad"],
  "flow.stuck": ["Flow stuck", "Ablauf hängt", "bad"],
  "job.stopped": ["Automation stopped", "Automatik angehalten", "bad"],
  "job.stuck": ["Automation stuck", "Automatik hängt", "bad"],
  "job.reminder": ["Fault persists", "Störung dauert an", "bad"],
  "job.recovered": ["Automation works again", "Automatik läuft wieder", "good"],
  "expectation.missed": ["Deadline missed", "Frist verpasst", "bad"],
  "expectation.recovered": ["Late files came", "Dateien nachgeliefert", "good"],
  "quota.reached": ["Quota reached", "Kontingent erreicht", "warn"],
  "key.expiring": ["Key expires", "Schlüssel läuft ab", "warn"],
  "object.created": ["Setting added", "Einstellung angelegt", "idle"],
  "object.changed": ["Setting changed", "Einstellung geändert", "idle"],
  "object.deleted": ["Setting deleted", "Einstellung gelöscht", "idle"],
  "history.gap": ["Gap in the history", "Lücke im Verlauf", "warn"],
};

const say = wordsOf("event", TYPES);

export const EVENT_TYPES = Object.keys(TYPES);

/** @param {string} type */
export function eventName(type) {
  return say.has(type) ? say(type) : type;
}

/** @param {string} type */
export function eventTone(type) {
  return TYPES[/** @type {keyof TYPES} */ (type)]?.[2] ?? "idle";
}
