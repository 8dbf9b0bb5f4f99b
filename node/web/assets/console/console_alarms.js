// Alarms of nodes in the language of the page.

import { sentence } from "/web/job_health.js";
import { language, t } from "/web/texts.js";

/** @typedef {[tone: string, text: string, href?: string]} Warning */

/**
 * The server describes alarms in English. Those that are missing here have a text with values, and keep it.
 * @type {Record<string, string>}
 */
const GERMAN = {
  FilegridDown: "der Knoten hat keinen Kontakt zum Cluster",
  FilegridNoStatus: "der Knoten meldet nichts: Er ist älter oder nicht erreichbar",
  FilegridDiskLow: "die Festplatte ist fast voll, hier oder bei einer Kopie, daher werden Uploads abgelehnt",
  FilegridDiskFillsUp: "beim jetzigen Tempo ist die Festplatte innerhalb eines Tages voll",
  FilegridSlowDisk: "mehr als 1 % der Schreibvorgänge dauern eine halbe Sekunde",
  FilegridChangesUnshipped: "Änderungen haben den Metadaten-Cluster seit einer Minute nicht erreicht",
  FilegridNoPrimary: "eine Gruppe hat keinen Primärknoten, daher sind ihre Dateien nicht erreichbar",
  FilegridCopiesShareZone: "eine Gruppe hat mehrere Kopien in einer Zone oder auf einem Rechner",
  FilegridCopiesMissing: "eine Gruppe hat weniger Kopien als vorgesehen",
  FilegridCopiesReduced: "eine Gruppe hält weniger Kopien, als der Cluster vorgibt",
  FilegridSettingsDiffer: "der Primärknoten einer Gruppe hat andere Einstellungen oder Host-Schlüssel",
  FilegridReplicaNewer: "eine Kopie bewahrt bestätigte Änderungen auf, die ihrem Primärknoten fehlen",
  FilegridReplicaDamaged: "eine Kopie war beschädigt oder wich ab",
  FilegridDiskFailing: "die Festplatte einer Kopie hing, oder ihre Zugriffe schlagen immer wieder fehl",
  FilegridFilesMissing: "große Dateien fehlen auf der Festplatte, und keine andere Kopie hat sie geliefert",
  FilegridRegistryRolledBack: "Konten und Einstellungen sind auf einem älteren Stand, daher warten Abläufe und Löschungen",
  FilegridEntriesLost: "der Knoten hat Dateien verloren",
  FilegridFilesDamaged: "Dateien auf der Festplatte sind beschädigt",
  FilegridObjectsDamaged: "Objekte in einem Ziel sind beschädigt",
  FilegridWebhookBacklog: "ein Webhook ist mehr als eine Stunde im Rückstand",
  FilegridBucketBacklog: "Dateien warten seit mehr als 15 Minuten auf ihren Bucket",
  FilegridBucketFilesLost: "die einzige Kopie von Dateien fehlt in ihrem Bucket",
  FilegridMirrorBacklog: "ein Spiegel ist mehr als eine Stunde im Rückstand",
  FilegridMirrorDeletesHeld: "Löschungen eines Spiegels warten auf eine Bestätigung",
  FilegridMirrorConflicts: "Konflikte eines Spiegels warten auf eine Entscheidung",
  FilegridFlowJobsBlocked: "Aufträge eines Ablaufs sind fehlgeschlagen oder ungewiss",
  FilegridFlowStuck: "ein Ablauf kann seine Dateien nicht finden oder nicht abschließen",
  FilegridJobsStopped: "Aufgaben sind angehalten, etwa weil ihr Besitzer ein Recht verloren hat",
  FilegridJobsStuck: "Aufgaben scheitern seit Langem",
  FilegridBackupStale: "eine Sicherung ist überfällig, daher verlöre eine Wiederherstellung die letzten Änderungen",
  FilegridSuperseded:
    "ein wiederhergestellter Server hat die Buckets übernommen; Spiegel, Abläufe, Aufbewahrung und Sicherungen ruhen",
  FilegridHistoryDropped: "ein Verlauf hat Ereignisse vorzeitig verworfen",
  FilegridUploadsUnconfirmed:
    "FTP-Uploads wurden nicht veröffentlicht: im Papierkorb nachsehen und PublishUnconfirmed für ihr Konto setzen",
  FilegridServerErrors: "mehr als 5 % der Anfragen enden mit einem Serverfehler",
  FilegridLoginsBlocked: "viele Anmeldungen werden blockiert",
};

/** Each node with a replica of the group raises these. */
const GROUP_ALARMS = /^Filegrid(NoPrimary|Copies)/;

/**
 * Returns the nodes with each alarm of a group only at the first node that has raised it.
 * @template {import("./console_status.js").Status} T
 * @param {T[]} nodes
 * @returns {T[]}
 */
export function withGroupAlarmsOnce(nodes) {
  const seen = new Set();
  const isNew = (/** @type {import("./console_status.js").Alarm} */ { name, text }) =>
    !GROUP_ALARMS.test(name) || (!seen.has(text) && Boolean(seen.add(text)));
  return nodes.map((node) => ({ ...node, alarms: node.alarms.filter(isNew) }));
}

/**
 * Returns the alarms of a node, each after its name. A node that does not reply has at least one, unless removed.
 * @param {import("./console_status.js").Status} status
 * @param {string} nodeName
 * @returns {Warning[]}
 */
export function alarmsOf({ isReachable, isLeaving, alarms }, nodeName) {
  if (!isReachable && !isLeaving && alarms.length === 0) return [["bad", `${nodeName}: ${t("nodeIsSilent")}.`]];
  return alarms.map(({ name, severity, text }) => [
    severity === "warning" ? "warn" : "bad",
    `${nodeName}: ${(language.startsWith("de") && GERMAN[name]) || text}.`,
  ]);
}

/**
 * Returns the alarms of a node with their beginning and remedy, and the customers that they concern.
 * @param {import("./console_status.js").Status} node
 * @param {string} nodeName
 * @returns {import("/web/job_health.js").Trouble[]}
 */
export function troublesOf(node, nodeName) {
  return alarmsOf(node, nodeName).map(([tone, text], index) => {
    const { since, remedy, associations = [] } = node.alarms[index] ?? {};
    const concerns =
      associations.length > 0 ? ` ${t("concerns", { names: associations.map((one) => `“${one}”`).join(", ") })}` : "";
    return {
      tone,
      state: t(tone === "bad" ? "isCritical" : "isWarning"),
      name: nodeName,
      cause: sentence(text.slice(nodeName.length + 2, -1)) + concerns,
      remedy: remedy && sentence(remedy),
      since,
      href: `#nodes/${node.node}`,
    };
  });
}
