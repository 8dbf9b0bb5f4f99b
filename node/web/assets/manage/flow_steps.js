// Steps of a flow, as one of its settings.

import { relatedOptions } from "./common_settings.js";
import { wordsOf } from "./resource_words.js";
import { rowsControl } from "./rows_control.js";

/** @typedef {import("./resource_types.js").Collection} Collection */
/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Setting} Setting */

const say = wordsOf("steps", {
  row: ["Step {count}", "Schritt {count}"],
  addRow: ["Add a step", "Schritt hinzufügen"],
  kind: ["Action", "Aktion"],
  kind_unzip: ["Unpack ZIP", "ZIP entpacken"],
  kind_decrypt: ["Decrypt", "Entschlüsseln"],
  kind_encrypt: ["Encrypt", "Verschlüsseln"],
  kind_sign: ["Sign", "Signieren"],
  kind_verify: ["Verify a signature", "Signatur prüfen"],
  kind_scan: ["Scan for viruses", "Auf Viren prüfen"],
  kind_call: ["Call a program", "Programm aufrufen"],
  keys: ["With the keys", "Mit den Schlüsseln"],
  noKeys: ["Add a key first, under “OpenPGP keys”.", "Legen Sie zuerst unter „OpenPGP-Schlüssel“ einen an."],
  signers: ["Require a signature by one of", "Signatur verlangen von einem aus"],
  signer: ["Sign with", "Signieren mit"],
  armor: ["Write as text (ASCII armor)", "Als Text schreiben (ASCII-Armor)"],
  allowUnprotected: ["Accept files without integrity protection", "Dateien ohne Integritätsschutz annehmen"],
  allowSigningKeys: ["Accept files for a signing key", "Dateien für einen Signaturschlüssel annehmen"],
  format: ["Signature", "Signatur"],
  format_inline: ["In one file with the content", "In einer Datei mit dem Inhalt"],
  format_cleartext: ["Below the readable text", "Unter dem lesbaren Text"],
  format_detached: ["As a second file", "Als zweite Datei"],
  passwords: ["With the passwords", "Mit den Passwörtern"],
  noPasswords: [
    "For encrypted archives, add the password under “OpenPGP keys”.",
    "Legen Sie für verschlüsselte Archive das Passwort unter „OpenPGP-Schlüssel“ an.",
  ],
  failIfEmpty: ["Fail if the reply is empty", "Bei leerer Antwort scheitern"],
  url: ["URL", "URL"],
  timeoutSeconds: ["Seconds to wait", "Wartezeit in Sekunden"],
  maxFiles: ["Files at most", "Höchstens Dateien"],
  maxBytes: ["Size at most", "Höchstgröße"],
});

const STEPS_MAX_COUNT = 8;

/**
 * @param {Collection} at
 * @param {Item} [step]
 * @returns {Setting[]}
 */
function settingsOf(at, step) {
  /** @type {(kinds: string, setting: Setting) => Setting} */
  const only = (kinds, setting) => ({ ...setting, isShown: ({ kind }) => kinds.split(" ").includes(kind) });
  /** @type {(purpose: string, present?: string[]) => any[]} */
  const keysFor = (purpose, present = []) =>
    relatedOptions(at, "keys", ({ purposes }) => purposes.includes(purpose), present);
  // These kinds have `keys`, but can use different ones.
  const keys = ["decrypt", "encrypt", "unzip"].map((kind) => {
    const present = step?.kind === kind ? (step.keys ?? []) : [];
    const options = keysFor(kind, present);
    const [key, none] = kind === "unzip" ? ["passwords", "noPasswords"] : ["keys", "noKeys"];
    const hint = options.length === 0 ? say(none) : undefined;
    const setting = { name: `${kind}Keys`, apiName: "keys", key, type: "flags", toForm: () => present };
    return only(kind, { ...setting, options, hint, isRequired: kind !== "unzip" });
  });
  const signers = keysFor("sign", [step?.signer]);
  const requiredSigner = {
    name: "requiredSigner",
    apiName: "signer",
    key: "signer",
    type: "choice",
    isRequired: true,
    options: [[null, say("choose")], ...signers],
    hint: signers.length === 0 ? say("noKeys") : undefined,
    toForm: () => step?.signer ?? null,
  };
  const formats = ["inline", "cleartext", "detached"];
  const usual = { placeholder: say("usual"), isNarrow: true };
  return [
    { name: "kind", choices: ["unzip", "decrypt", "encrypt", "sign", "verify", "scan", "call"], initial: "unzip" },
    ...keys,
    only("decrypt verify", { name: "signers", type: "flags", options: keysFor("verify", step?.signers) }),
    only("decrypt", { name: "allowUnprotected", type: "flag" }),
    only("decrypt", { name: "allowSigningKeys", type: "flag" }),
    only("encrypt", { name: "signer", type: "choice", options: [["", say("none")], ...signers] }),
    only("sign", requiredSigner),
    only("sign", { name: "format", choices: formats, initial: "inline", toForm: ({ format }) => format ?? "inline" }),
    only("encrypt sign", { name: "armor", type: "flag" }),
    only("call", { name: "url", isRequired: true, placeholder: "https://" }),
    only("call", { name: "timeoutSeconds", type: "number", max: 900, ...usual }),
    only("call", { name: "failIfEmpty", type: "flag" }),
    only("unzip", { name: "maxFiles", type: "number", max: 10_000, ...usual }),
    only("unzip decrypt verify call", { name: "maxBytes", type: "size", ...usual }),
  ];
}

/** @param {string} kind */
export function stepName(kind) {
  return say.has(`kind_${kind}`) ? say(`kind_${kind}`) : kind;
}

/** @param {Item[]} steps */
export function stepsText(steps) {
  return steps.map(({ kind }) => stepName(kind)).join(" → ");
}

/** @param {Collection} at */
export function stepsControl(at) {
  return rowsControl((step) => settingsOf(at, step), say, STEPS_MAX_COUNT);
}
