// Section of the profile with all that a program needs to connect.

import { button, element } from "/web/dom.js";
import { copyText } from "/web/form_dialog.js";
import { copyable, section } from "./profile_parts.js";
import { language, t } from "/web/texts.js";
import { showToast } from "/web/toasts.js";

/**
 * Returns the details that exist, each `[label, value]`.
 * @param {any} me
 * @returns {string[][]}
 */
function detailsOf({ kind, login, associationKey, connection }) {
  const { url, webdavUrl, host, sftpPort, ftpPort, ftpsPort } = connection;
  /** @type {{fingerprint: string, publicKey: string}[]} */
  const keys = sftpPort ? connection.hostKeys : [];
  const keyLabel = (/** @type {string} */ key) => t("ownHostKey", { type: key.split(" ")[0].replace(/^ssh-/, "") });
  const ofAccount = [
    [t("ownHost"), host],
    [t("ownLogin"), login],
    [t("ownSftpPort"), sftpPort],
    [t("ownFtpPort"), ftpPort],
    [t("ownFtpsPort"), ftpsPort],
    ["WebDAV", webdavUrl],
    ...keys.map(({ fingerprint, publicKey }) => [keyLabel(publicKey), fingerprint]),
  ];
  const ofUser = [
    [t("ownApiUrl"), url],
    [t("associationKey"), associationKey],
  ];
  return (kind === "account" ? ofAccount : ofUser).filter(([, value]) => value).map((pair) => pair.map(String));
}

/** @param {any} me */
function hintOf({ kind, singleSignOn, hasTotp }) {
  if (kind !== "account") return t("ownConnectionOfUser");
  return t(singleSignOn || hasTotp ? "ownConnectionNeedsKey" : "ownConnectionText");
}

/** @param {number} end Time from which the server refuses the keys and app passwords of a provider's account. */
function validityOf(end) {
  if (end <= Date.now()) return element("p", { class: "banner warn" }, t("ownKeysAreRefused"));
  const date = new Date(end).toLocaleDateString(language, { dateStyle: "long" });
  return element("p", { class: "banner idle" }, t("ownKeysValidUntil", { date }));
}

/** @param {any} me */
export function connectionSection(me) {
  const details = detailsOf(me);
  const copyAll = async () => {
    await copyText(details.map(([label, value]) => `${label}: ${value}\n`).join(""));
    showToast(t("valueCopied"));
  };
  const rows = details.map(([label, value]) =>
    element("div", {}, element("dt", {}, label), element("dd", {}, copyable(label, value))),
  );
  const list = element("dl", { class: "own-details" }, rows);
  const validity = me.keysValidUntil !== null && validityOf(me.keysValidUntil);
  return section("ownConnection", hintOf(me), button("copy", t("copyOwnDetails"), copyAll), list, validity);
}
