// Settings and test of a provider that is an LDAP directory.

import { call } from "/web/api.js";
import { button, element } from "/web/dom.js";
import { showForm } from "/web/form_dialog.js";
import { wordsOf } from "./resource_words.js";
import { showTest } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Collection} Collection */
/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Setting} Setting */

/** Words of the settings, which the form of providers needs. */
export const DIRECTORY_WORDS = {
  urls: ["Servers", "Server"],
  urlsPlaceholder: ["ldaps://dc1.example.com", "ldaps://dc1.example.com"],
  urlsHint: ["One a line. They are tried in turn.", "Einer pro Zeile. Sie werden der Reihe nach versucht."],
  bindDn: ["Account that searches", "Konto für die Suche"],
  bindDnPlaceholder: ["filegrid@example.com", "filegrid@example.com"],
  bindPassword: ["Its password", "Sein Passwort"],
  bindPasswordAgain: ["Enter it again with a new server.", "Bei neuem Server erneut eingeben."],
  baseDn: ["Base of people and groups", "Basis für Personen und Gruppen"],
  baseDnPlaceholder: ["DC=example,DC=com", "DC=example,DC=com"],
  nameAttribute: ["Attribute with the login name", "Attribut mit dem Anmeldenamen"],
  nameAttributePlaceholder: ["sAMAccountName or uid", "sAMAccountName oder uid"],
  trial: ["Try it with a person", "Mit einer Person ausprobieren"],
  trialHint: [
    "The test shows the person's groups, and the rule that admits them. It needs no password, and saves nothing.",
    "Der Test zeigt die Gruppen der Person und die Regel, die sie zulässt. Er braucht kein Passwort und speichert nichts.",
  ],
};

const say = wordsOf("directories", {
  person: DIRECTORY_WORDS.trial,
  personHint: DIRECTORY_WORDS.trialHint,
  personPlaceholder: ["Login name", "Anmeldename"],
  stage_server: ["Server", "Server"],
  stage_groups: ["Groups of the rules", "Gruppen der Regeln"],
  stage_person: ["Person", "Person"],
  stage_rule: ["Rule", "Regel"],
  memberOf: ["Member of", "Mitglied von"],
});

/**
 * Runs a test, and shows its stages and the person's groups.
 * @param {string} name
 * @param {Item} body
 * @param {Collection} at
 */
function run(name, body, at) {
  const running = call("POST", "/providers/ldap/test", body).then(({ ok, stages, groups }) => ({
    ok,
    stages: [
      ...stages.map((/** @type {Item} */ stage) => ({ ...stage, name: say(`stage_${stage.name}`) })),
      ...groups.map((/** @type {string} */ detail) => ({ name: say("memberOf"), detail })),
    ],
  }));
  return showTest(name, running, at.explain);
}

/**
 * Asks for a person, and tests a saved directory.
 * @param {Item} provider
 * @param {Collection} at
 */
export async function testDirectory(provider, at) {
  const fields = [{ name: "username", label: say("person"), hint: say("personHint"), placeholder: say("personPlaceholder") }];
  const values = await showForm(at.nameOf(provider), { fields, action: say("test"), save: (entered) => entered });
  if (values) await run(at.nameOf(provider), { ...values, id: provider.id }, at);
}

/**
 * Returns the control that tests the present values of the form.
 * @param {Collection} at
 * @param {Item} [provider]
 * @returns {import("/web/form_controls.js").Control}
 */
function testControl(at, provider) {
  return (_, shared) => {
    const attributes = { type: "text", placeholder: say("personPlaceholder"), autocomplete: "off", autocapitalize: "none" };
    const input = element("input", { ...shared, ...attributes });
    /** @type {Item} */
    let values = {};
    const test = () => {
      const { name, urls, bindDn, bindPassword, baseDn, nameAttribute, rules } = values;
      const optional = { bindDn: bindDn || null, nameAttribute: nameAttribute || null, bindPassword: bindPassword || undefined };
      const title = name || "LDAP";
      const own = { id: provider?.id, kind: "ldap", name: title, urls, baseDn, ...optional };
      // The test shows the groups from which the user then chooses.
      const named = rules.map((/** @type {Item} */ rule) => ({ group: "*", ...rule }));
      return run(title, { ...own, rules: named, username: input.value.trim() }, at);
    };
    input.addEventListener("keydown", (/** @type {KeyboardEvent} */ event) => {
      if (event.key !== "Enter") return;
      event.preventDefault();
      test();
    });
    const node = element("div", { class: "with-unit secret" }, input, button(null, say("test"), test));
    return { node, read: () => undefined, watch: (all) => (values = all) };
  };
}

/**
 * Returns the settings that only a directory has.
 * @param {Collection} at
 * @param {Item | undefined} provider
 * @param {(values: Item) => boolean} isShown
 * @returns {{connection: Setting[], test: Setting}}
 */
export function directorySettings(at, provider, isShown) {
  const hint = provider && at.resource.say("bindPasswordAgain");
  return {
    connection: [
      { name: "urls", type: "list", isRequired: true, isShown },
      { name: "bindDn", isNarrow: true, isShown },
      { name: "bindPassword", type: "password", isSecret: true, isNarrow: true, hint, isShown },
      { name: "baseDn", isRequired: true, isShown },
      { name: "nameAttribute", fold: "more", isShown },
    ],
    test: { name: "trial", control: testControl(at, provider), isFormOnly: true, isShown },
  };
}
