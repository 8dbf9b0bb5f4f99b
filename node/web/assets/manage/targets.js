// Description of storage targets.

import { call } from "/web/api.js";
import { fingerprintOf } from "/web/fingerprints.js";
import { FieldError } from "/web/form_dialog.js";
import { visibleName } from "/web/format.js";
import { twoLines } from "/web/table.js";
import { wordsOf } from "./resource_words.js";
import { confirm, showTest } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Collection} Collection */
/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Setting} Setting */

const say = wordsOf("targets", {
  text: [
    "A target is another server or an object store. Flows, mirrors and archives use it.",
    "Ein Ziel ist ein anderer Server oder ein Objektspeicher. Abläufe, Spiegel und Archive nutzen es.",
  ],
  empty: ["There are no targets yet.", "Es gibt noch keine Ziele."],
  add: ["New target", "Neues Ziel"],
  deleteText: [
    "Its credentials are deleted. Files there stay.",
    "Seine Zugangsdaten werden gelöscht. Dateien dort bleiben.",
  ],
  disableText: [
    "Mirrors, archives, flows and backups that use it stop.",
    "Spiegel, Archive, Abläufe und Sicherungen, die es nutzen, halten an.",
  ],
  kind_sftp: ["SFTP server", "SFTP-Server"],
  kind_ftp: ["FTP server", "FTP-Server"],
  kind_s3: ["S3 or compatible", "S3 oder kompatibel"],
  kind_azure: ["Azure Blob Storage", "Azure Blob Storage"],
  kind_gcs: ["Google Cloud Storage", "Google Cloud Storage"],
  kind_directory: ["Directory of the node", "Verzeichnis des Knotens"],
  address: ["Address", "Adresse"],
  ofOperator: ["Offered by the operator", "Vom Betreiber bereitgestellt"],
  host: ["Host", "Host"],
  hostFault: ["Enter a name or an address, without a port.", "Geben Sie Name oder Adresse ohne Port ein."],
  port: ["Port", "Port"],
  username: ["Login", "Anmeldename"],
  password: ["Password", "Passwort"],
  path: ["Folder there", "Ordner dort"],
  pathPlaceholder: ["The home folder", "Das Heimatverzeichnis"],
  directory: ["Absolute path", "Absoluter Pfad"],
  keysFold: ["SSH keys", "SSH-Schlüssel"],
  hostKey: ["Host key", "Host-Schlüssel"],
  hostKeyHint: [
    "One key or fingerprint a line. If you leave it empty, the test shows the key.",
    "Ein Schlüssel oder Fingerabdruck pro Zeile. Bleibt das Feld leer, zeigt der Test den Schlüssel.",
  ],
  privateKey: ["Private key, in place of a password", "Privater Schlüssel, statt eines Passworts"],
  passphrase: ["Its passphrase", "Seine Passphrase"],
  removeKey: ["Remove the stored private key", "Gespeicherten privaten Schlüssel entfernen"],
  oldAlgorithms: ["Allow outdated SSH algorithms", "Veraltete SSH-Algorithmen erlauben"],
  oldAlgorithmsHint: [
    "Only if the test asks for them: SHA-1 and CBC are weak.",
    "Nur wenn der Test sie verlangt: SHA-1 und CBC sind schwach.",
  ],
  tls: ["Encryption", "Verschlüsselung"],
  tls_explicit: ["Explicit TLS", "Explizites TLS"],
  tls_implicit: ["Implicit TLS", "Implizites TLS"],
  tls_none: ["None: others can read along", "Keine: andere können mitlesen"],
  certificate: ["Accept only this certificate", "Nur dieses Zertifikat annehmen"],
  certificateHint: ["PEM, or its SHA-256 fingerprint.", "PEM, oder sein SHA-256-Fingerabdruck."],
  maxConnections: ["Connections at once", "Gleichzeitige Verbindungen"],
  endpoint: ["URL of the store", "URL des Speichers"],
  endpointPlaceholder: ["Leave empty for AWS, Azure or Google", "Für AWS, Azure oder Google leer lassen"],
  bucket: ["Bucket", "Bucket"],
  region: ["Region", "Region"],
  accessKeyId: ["Access key ID", "Access-Key-ID"],
  secretAccessKey: ["Secret access key", "Secret-Access-Key"],
  pathStyle: ["Bucket in the path of URLs", "Bucket im Pfad der URLs"],
  conditionalWrites: ["Use conditional writes", "Bedingt schreiben"],
  checksum: ["Checksum", "Prüfsumme"],
  serverSideEncryption: ["Server-side encryption", "Serverseitige Verschlüsselung"],
  kmsKeyId: ["KMS key", "KMS-Schlüssel"],
  kmsKeyIdFault: [
    "Choose an encryption with KMS and enter the key without spaces, or leave this field empty.",
    "Wählen Sie eine Verschlüsselung mit KMS und einen Schlüssel ohne Leerzeichen, oder lassen Sie das Feld leer.",
  ],
  account: ["Storage account", "Speicherkonto"],
  container: ["Container", "Container"],
  accountKey: ["Account key", "Kontoschlüssel"],
  sasToken: ["Or SAS token", "Oder SAS-Token"],
  serviceAccountKey: ["JSON key of a service account", "JSON-Schlüssel eines Dienstkontos"],
  serviceAccountKeyFault: ["Paste the whole JSON file.", "Fügen Sie die ganze JSON-Datei ein."],
  prefix: ["Prefix", "Präfix"],
  association: ["Reserved for", "Reserviert für"],
  associationPlaceholder: ["Key of an association", "Schlüssel eines Kunden"],
  associationHint: [
    "Only that association can use the target, and it reaches all files there. Otherwise each gets its own folder.",
    "Nur dieser Kunde kann das Ziel nutzen, und erreicht dort alle Dateien. Sonst erhält jeder einen eigenen Ordner.",
  ],
  protects: ["Protects this installation", "Schützt diese Installation"],
  protectsHint: [
    "It receives backups and files of all associations. A restore also needs the secrets key.",
    "Es erhält Sicherungen und Dateien aller Kunden. Eine Wiederherstellung braucht auch die Datei secrets.key.",
  ],
  keepDays: ["Days that a restore can go back", "Tage, die eine Wiederherstellung zurückgehen kann"],
  keepDaysHint: [
    "Deleted and replaced files stay in the bucket that long. This needs the cluster version 0.6.",
    "Gelöschte und ersetzte Dateien bleiben so lange im Bucket. Das braucht die Cluster-Version 0.6.",
  ],
  storageClass: ["Storage class", "Speicherklasse"],
  maxBytesPerSecond: ["Upload speed", "Upload-Tempo"],
  needsSecret: [
    "Enter the credentials. They are needed again when the address changes.",
    "Geben Sie die Zugangsdaten ein. Bei einer neuen Adresse sind sie erneut nötig.",
  ],
  dropsSecretText: [
    "A new address deletes the stored credentials. Unless you enter them again, the node uses its own.",
    "Eine neue Adresse löscht die gespeicherten Zugangsdaten. Ohne erneute Eingabe nutzt der Knoten seine eigenen.",
  ],
  forbiddenTitle: ["The server may not connect to {host}", "Der Server darf {host} nicht erreichen"],
  forbiddenText: [
    "This is a private address. The target works once its network is in the server's setting target_networks.",
    "Das ist eine private Adresse. Das Ziel funktioniert, sobald ihr Netz in der Einstellung target_networks steht.",
  ],
  saveAnyway: ["Save anyway", "Trotzdem speichern"],
  needsHostKey: ["Needs a test", "Test fehlt"],
  needsHostKeyText: ["Test it, to confirm the host key.", "Testen Sie es, um den Host-Schlüssel zu bestätigen."],
  trustText: [
    "Ask the operator of that server if this is its key. No credentials are sent before you trust it.",
    "Fragen Sie den Betreiber, ob das der Schlüssel seines Servers ist. Vorher werden keine Zugangsdaten gesendet.",
  ],
  trust: ["Trust this key", "Diesem Schlüssel vertrauen"],
  testWriting: ["Test with a file", "Mit einer Datei testen"],
  tested: ["Tested", "Getestet"],
  testedReading: ["Logging in and listing", "Anmelden und Auflisten"],
  testedWriting: ["Writing, reading, listing and deleting", "Schreiben, Lesen, Auflisten und Löschen"],
});

const SERVERS = "sftp ftp";
const STORES = "s3 azure gcs";
const DAYS = { type: "number", min: 0, max: 365, placeholder: "" };
const STORE_ADDRESS = ["endpoint", "bucket", "pathStyle", "account", "container", "prefix"];
const STORE_SECRETS = ["secretAccessKey", "accountKey", "sasToken", "serviceAccountKey"];

const keyLines = (/** @type {string} */ text) => text.trim().replace(/\s*\n\s*/g, ", ");

/** @param {string} text */
function parseKey(text) {
  try {
    return text && JSON.parse(text);
  } catch {
    throw new FieldError("serviceAccountKey", say("serviceAccountKeyFault"));
  }
}

/** @type {import("./resource_types.js").Resource["settings"]} */
function settings({ site }, target) {
  /** @type {(kinds: string, name: string, ...parts: Partial<Setting>[]) => Setting | false} */
  const only = (kinds, name, ...parts) => {
    const has = (/** @type {string} */ kind) => kinds.split(" ").includes(kind);
    const setting = Object.assign({ name }, ...parts);
    return target ? has(target.kind) && setting : { ...setting, isShown: ({ kind }) => has(kind) };
  };
  const [narrow, required, more] = [{ isNarrow: true }, { isRequired: true }, { fold: "more" }];
  const secret = { type: "password", isSecret: true };
  const key = { fold: "keys", isShown: (/** @type {Item} */ { removeKey }) => !removeKey };
  const kinds = [...`${SERVERS} ${STORES}`.split(" "), ...(site.isOperator ? ["directory"] : [])];
  const checksums = [["", say("usual")], ...["crc64nvme", "sha256", "signature", "none"].map((one) => [one, one])];
  const encryptions = [["", say("usual")], ...["AES256", "aws:kms", "aws:kms:dsse"].map((one) => [one, one])];
  const directory = { apiName: "path", toForm: (/** @type {Item} */ { path }) => path };
  return [
    { name: "name", ...required, isNarrow: !target, isFormOnly: true },
    !target && { name: "kind", choices: kinds, initial: "sftp", ...narrow },
    only(SERVERS, "host", required, narrow),
    only(SERVERS, "port", narrow, { type: "number", max: 65_535, placeholder: say("usual"), show: String }),
    only(SERVERS, "username", required, narrow),
    only(SERVERS, "password", secret, narrow),
    only(SERVERS, "path", { fault: "pathFault" }),
    only("directory", "directory", required, directory),
    only("ftp", "tls", { choices: ["explicit", "implicit", "none"], initial: "explicit" }),
    only("sftp", "hostKey", { type: "lines", fold: "keys", show: keyLines }),
    only("sftp", "privateKey", secret, key, { type: "file" }),
    only("sftp", "passphrase", secret, key),
    target && only("sftp", "removeKey", { type: "flag", fold: "keys" }),
    only(STORES, "endpoint"),
    only("s3 gcs", "bucket", required, narrow),
    only("s3", "region", narrow, { placeholder: "us-east-1" }),
    only("s3", "accessKeyId", narrow, { isSecret: true }),
    only("s3", "secretAccessKey", secret, narrow),
    ...["account", "container"].map((name) => only("azure", name, required, narrow)),
    ...["accountKey", "sasToken"].map((name) => only("azure", name, secret, narrow)),
    only("gcs", "serviceAccountKey", { type: "lines", isSecret: true, toApi: parseKey }),
    site.isOperator && { name: "association", ...more },
    site.isOperator && only(STORES, "protects", more, { type: "flag" }),
    site.isOperator && { name: "keepDays", ...DAYS, ...more, ...narrow, isShown: ({ protects }) => protects },
    { name: "prefix", ...more, ...narrow },
    { name: "maxBytesPerSecond", type: "size", unit: "MB", suffix: "/s", ...more, ...narrow },
    only(STORES, "storageClass", more, narrow, { placeholder: say("usual") }),
    only("s3", "checksum", more, narrow, { type: "choice", options: checksums }),
    only("s3", "serverSideEncryption", more, narrow, { type: "choice", options: encryptions }),
    only("s3", "kmsKeyId", more, narrow, { placeholder: say("usual") }),
    ...["pathStyle", "conditionalWrites"].map((name) => only("s3", name, more, { type: "flag", initial: true })),
    only("sftp", "oldAlgorithms", more, { type: "flag" }),
    only("ftp", "certificate", more, { type: "lines" }),
    only("ftp", "maxConnections", more, narrow, { type: "number", max: 16, placeholder: "2" }),
  ];
}

/** @type {(target: Item, at: Collection, write: boolean) => Promise<import("./view_parts.js").TestResult>} */
async function test(target, at, write) {
  const { error, hostKey } = await call("POST", `${at.routeOf(target.id)}/test`, { write });
  const key = { name: say("hostKey"), detail: (await fingerprintOf(hostKey?.split(" ")[1])) ?? hostKey };
  if (hostKey && target.hostKey === null) {
    const run = () => at.requests.change(target.id, { hostKey }).then(() => test({ ...target, hostKey }, at, write));
    return { ok: false, stages: [key], next: { text: say("trustText"), label: say("trust"), run } };
  }
  const tested = { name: say("tested"), detail: say(write ? "testedWriting" : "testedReading") };
  return { ok: !error, stages: [{ name: say("reason"), detail: error }, tested, key] };
}

/**
 * Saves a target. Asks first if the node may not connect to its new address.
 * @type {NonNullable<import("./resource_types.js").Resource["submit"]>}
 */
async function submit(body, target, at) {
  const host = body.host ?? (URL.canParse(body.endpoint) && new URL(body.endpoint).hostname);
  // The operator's targets may use any network. A failed check must not prevent saving.
  const check = host && !at.site.isOperator && (await call("POST", "/targets/host/check", { host }).catch(() => null));
  if (check?.isAllowed === false) {
    const title = say("forbiddenTitle", { host: visibleName(host) });
    if (!(await confirm(title, say("forbiddenText"), say("saveAnyway")))) throw new FieldError("", say("notSaved"));
  }
  return target ? at.requests.change(target.id, body) : at.requests.create(body);
}

/** An association sees little more than the names of the operator's targets. */
const isOffered = (/** @type {Item} */ target) => !("prefix" in target);

/** @param {Item} target */
function addressOf(target) {
  const { host, username, bucket, account, container, path } = target;
  if (isOffered(target)) return say("ofOperator");
  if (host) return `${username}@${host}`;
  return account ? `${account}/${container}` : (bucket ?? path);
}

/** @type {import("./resource_types.js").Resource} */
export const TARGETS = {
  name: "targets",
  say,
  nameOf: ({ name }) => name,
  isFixed: isOffered,
  stateOf: ({ hostKey }) =>
    hostKey === null ? { tone: "warn", text: say("needsHostKey"), reason: say("needsHostKeyText") } : undefined,
  columns: () => [
    { label: say("address"), kind: "wide", show: (target) => twoLines(addressOf(target), say(`kind_${target.kind}`)) },
  ],
  settings,
  submit,
  prepare: ({ removeKey, ...body }, _, target) => {
    if (removeKey) return { ...body, privateKey: null, passphrase: null };
    // Azure takes only one of the two, and the server would keep the other.
    return target && (body.accountKey || body.sasToken) ? { accountKey: null, sasToken: null, ...body } : body;
  },
  // The server accepts a store without credentials only from the operator.
  lossOf: (before, after, { site }) => {
    if (!site.isOperator || !STORES.split(" ").includes(before.kind)) return false;
    const isMoved = STORE_ADDRESS.some((name) => before[name] !== after[name]);
    return isMoved && !STORE_SECRETS.some((name) => after[name]) && say("dropsSecretText");
  },
  faults: ["password", "accessKeyId", "accountKey"].map((field) => ({
    code: "missing-field",
    field,
    setting: field,
    text: "needsSecret",
  })),
  facts: ({ kind }) => [[say("kind"), say(`kind_${kind}`)]],
  actions: (target, at) => {
    /** @param {boolean} write */
    const run = (write) => () => showTest(at.nameOf(target), test(target, at, write), at.explain);
    // A partner might process any file that appears on its server.
    const isServer = SERVERS.split(" ").includes(target.kind);
    return [
      { icon: "check", label: say("test"), isMain: true, run: run(!isServer) },
      isServer && { icon: "upload", label: say("testWriting"), run: run(true) },
    ];
  },
  sections: () => [],
};
