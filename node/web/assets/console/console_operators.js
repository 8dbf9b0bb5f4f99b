// Description of operators, each of whom has a token.

import { showValues } from "/web/form_dialog.js";
import { wordsOf } from "/web/resource_words.js";
import { timeOf } from "/web/table.js";
import { t } from "/web/texts.js";

const say = wordsOf("operators", {
  title: ["Operators", "Betreiber"],
  text: [
    "Give each person and program a token of its own: the history names the operator of each change.",
    "Geben Sie jeder Person und jedem Programm ein eigenes Token: Der Verlauf nennt den Betreiber jeder Änderung.",
  ],
  empty: ["There are no operators.", "Es gibt keine Betreiber."],
  add: ["New operator", "Neuer Betreiber"],
  deleteText: ["The token stops working at once.", "Das Token funktioniert sofort nicht mehr."],
  nameHint: ["Small letters, digits, and . _ - @", "Kleinbuchstaben, Ziffern und . _ - @"],
  nameFault: [
    "Begin with a letter or digit, and use no capitals or spaces.",
    "Beginnen Sie mit einem Buchstaben oder einer Ziffer, ohne Großbuchstaben und Leerzeichen.",
  ],
  nameTaken: ["Another operator has this name.", "Ein anderer Betreiber hat diesen Namen."],
  role: ["Role", "Rolle"],
  role_operator: ["May change everything", "Darf alles ändern"],
  role_viewer: ["May only look", "Darf nur ansehen"],
  thatIsYou: ["That is you", "Das sind Sie"],
  firstStart: ["the first start", "dem ersten Start"],
  tokenOf: ["Token of {name}", "Token von {name}"],
  tokenText: ["Copy it now. It is not shown again.", "Kopieren Sie es jetzt. Es wird nicht noch einmal angezeigt."],
});

/** @type {import("/web/resource_types.js").Resource} */
export const OPERATORS = {
  name: "operators",
  say,
  hasNoState: true,
  nameOf: ({ name }) => name,
  noteOf: ({ isCaller }) => isCaller && say("thatIsYou"),
  // The first operator cannot be deleted.
  isFixed: ({ createdBy }) => !createdBy,
  columns: () => [
    { label: say("role"), show: ({ role }) => say(`role_${role}`) },
    { label: say("created"), show: ({ createdAt }) => timeOf(createdAt) },
    { label: t("createdBy"), kind: "wide", show: ({ createdBy }) => createdBy ?? say("firstStart") },
  ],
  settings: () => [
    { name: "name", isRequired: true },
    { name: "role", choices: ["operator", "viewer"], initial: "operator" },
  ],
  faults: [{ code: "already-exists", setting: "name", text: "nameTaken" }],
  created: ({ name, token }) => showValues(say("tokenOf", { name }), say("tokenText"), [[t("token"), token]]),
};
