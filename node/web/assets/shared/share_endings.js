// Reasons why a share link has ended, in the language of the page.

import { addTexts, t } from "./texts.js";

addTexts({
  endedByTime: ["Its time is over.", "Seine Zeit ist abgelaufen."],
  endedByUse: ["It has reached its limit.", "Er hat sein Limit erreicht."],
  endedByOwner: ["It was turned off.", "Er wurde ausgeschaltet."],
  endedByDeletion: ["What it shared was deleted.", "Der geteilte Inhalt wurde gelöscht."],
  endedByMove: ["What it shared was moved away.", "Der geteilte Inhalt wurde wegbewegt."],
  endedByRights: ["Its creator no longer has the right to it.", "Wer ihn erstellt hat, hat das Recht dazu verloren."],
  endedByRestore: ["The server was restored from a backup.", "Der Server wurde aus einer Sicherung wiederhergestellt."],
});

/** Keys of the texts, by the code of the ending. */
const ENDINGS = new Map([
  ["link-expired", "endedByTime"],
  ["link-used-up", "endedByUse"],
  ["link-disabled", "endedByOwner"],
  ["link-entry-deleted", "endedByDeletion"],
  ["link-entry-moved", "endedByMove"],
  ["link-rights-lost", "endedByRights"],
  ["link-server-restored", "endedByRestore"],
]);

/**
 * Returns the reason as a sentence, or null if the page does not know it.
 * @param {string | null} [code] `endedCode` of a link, or `code` of a response with the status 410.
 * @returns {string | null}
 */
export function explainEnding(code) {
  const key = ENDINGS.get(code ?? "");
  return key ? t(key) : null;
}
