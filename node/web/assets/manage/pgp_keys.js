// Description of the OpenPGP keys and the passwords of archives that the steps of flows use.

import { showValues } from "/web/form_dialog.js";
import { timeOf } from "/web/table.js";
import { expiryStateOf } from "./common_settings.js";
import { wordsOf } from "./resource_words.js";
import { code } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Item} Item */

const say = wordsOf("keys", {
  text: [
    "Flows decrypt with your own keys, and encrypt with the public keys of partners.",
    "Abläufe entschlüsseln mit Ihren eigenen Schlüsseln und verschlüsseln mit den öffentlichen der Partner.",
  ],
  empty: ["There are no keys yet.", "Es gibt noch keine Schlüssel."],
  add: ["New key", "Neuer Schlüssel"],
  deleteText: [
    "Without another copy of a secret key, nobody can decrypt the files for it any more.",
    "Ohne weitere Kopie eines geheimen Schlüssels kann niemand mehr die Dateien dafür entschlüsseln.",
  ],
  disableText: ["Steps that have no other key fail.", "Schritte ohne anderen Schlüssel scheitern."],
  generate: ["Origin", "Herkunft"],
  generate_: ["Import a key", "Schlüssel importieren"],
  generate_curve25519: ["Generate (Curve25519)", "Erzeugen (Curve25519)"],
  generate_rsa4096: ["Generate (RSA, for old programs)", "Erzeugen (RSA, für alte Programme)"],
  generate_password: ["Password of ZIP archives", "Passwort für ZIP-Archive"],
  password: ["Password", "Passwort"],
  armored: ["Key", "Schlüssel"],
  armoredHint: ["The output of gpg --armor --export.", "Die Ausgabe von gpg --armor --export."],
  passphrase: ["Passphrase of a secret key", "Passphrase eines geheimen Schlüssels"],
  own: ["Own key", "Eigener Schlüssel"],
  foreign: ["Key of a partner", "Schlüssel eines Partners"],
  fingerprint: ["Fingerprint", "Fingerabdruck"],
  expiresAt: ["Valid until", "Gültig bis"],
  publicKey: ["Public key", "Öffentlicher Schlüssel"],
  publicKeyText: [
    "Send the key to the partner, and compare the fingerprint by another channel.",
    "Senden Sie dem Partner den Schlüssel, und vergleichen Sie den Fingerabdruck auf anderem Weg.",
  ],
});

/** @param {Item} [key] */
function isPassword(key) {
  return Boolean(key?.purposes.includes("unzip"));
}

/** @param {Item} key */
function kindOf(key) {
  if (isPassword(key)) return say("generate_password");
  return say(key.hasSecret ? "own" : "foreign");
}

/** @param {Item} key */
function showPublicKey(key) {
  const values = ["publicKey", "fingerprint"].map((name) => [say(name), key[name]]);
  return showValues(say("publicKey"), say("publicKeyText"), values);
}

/** @type {import("./resource_types.js").Resource} */
export const PGP_KEYS = {
  name: "keys",
  say,
  nameOf: ({ name }) => name,
  noteOf: ({ fingerprint }) => fingerprint && code(fingerprint),
  stateOf: expiryStateOf,
  columns: () => [
    { label: say("kind"), show: kindOf },
    { label: say("expiresAt"), show: ({ expiresAt }) => timeOf(expiresAt) },
  ],
  settings: (_, key) => [
    { name: "name", isRequired: true, isFormOnly: true },
    !key && {
      name: "generate",
      choices: ["", "curve25519", "rsa4096", "password"],
      toApi: (origin) => (origin === "password" ? "" : origin),
    },
    {
      name: "password",
      type: "password",
      isRequired: true,
      isSecret: true,
      isShown: ({ generate }) => generate === "password" || isPassword(key),
    },
    {
      name: "armored",
      type: "file",
      isRequired: true,
      isSecret: true,
      isShown: ({ generate }) => !generate && !isPassword(key),
    },
    { name: "passphrase", type: "password", isSecret: true, isShown: ({ armored }) => /PRIVATE KEY/.test(armored) },
  ],
  facts: (key) => [
    [say("kind"), kindOf(key)],
    key.fingerprint && [say("fingerprint"), code(key.fingerprint)],
    key.expiresAt && [say("expiresAt"), timeOf(key.expiresAt)],
  ],
  actions: (key) =>
    isPassword(key) ? [] : [{ icon: "key", label: say("publicKey"), isMain: true, run: () => showPublicKey(key) }],
  created: (key) => key.hasSecret && !isPassword(key) && showPublicKey(key),
};
