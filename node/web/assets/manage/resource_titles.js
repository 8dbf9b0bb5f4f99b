// Titles and icons of resources, which a navigation needs before their descriptions are loaded.

import { addIcons } from "/web/icons.js";
import { addTexts, t } from "/web/texts.js";

addIcons({
  dashboard: "M4 4h7v9H4zM14 4h6v5h-6zM14 12h6v8h-6zM4 16h7v4H4z",
  flow: "M4 4h6v6H4zM14 14h6v6h-6zM10 7h4a3 3 0 0 1 3 3v4M7 10v4a3 3 0 0 0 3 3h1",
  alarm: "M6 16v-5a6 6 0 0 1 12 0v5l1.5 2h-15zM10.5 21h3",
  cloud: "M7 18.5a4 4 0 0 1-.6-7.95 5.75 5.75 0 0 1 11.2-.5 4.25 4.25 0 0 1-.6 8.45z",
  calendar: "M4.5 6h15v13.5h-15zM4.5 10.5h15M8.5 3.5v4M15.5 3.5v4",
  lock: "M5.5 11h13v9h-13zM8.5 11V7.5a3.5 3.5 0 0 1 7 0V11M12 14.5v2",
  shield: "M12 3.5 19 6v6c0 4-3 7-7 8.5C8 19 5 16 5 12V6zM9 12l2 2 4-4",
  badge: "M4 5h16v14H4zM9 9a1.75 1.75 0 1 0 .01 0M6.5 16a2.5 2.5 0 0 1 5 0M14 10h3.5M14 14h3.5",
  flag: "M6 21V4M6 5h12l-2.5 4 2.5 4H6",
});

/** English title, German title and icon, by the name of the resource. */
const RESOURCES = {
  overview: ["Overview", "Übersicht", "dashboard"],
  history: ["History", "Verlauf", "history"],
  accounts: ["Accounts", "Konten", "people"],
  roles: ["Roles", "Rollen", "badge"],
  users: ["API keys", "API-Schlüssel", "key"],
  providers: ["SSO and LDAP", "SSO und LDAP", "shield"],
  brands: ["Brand", "Marke", "flag"],
  flows: ["Flows", "Abläufe", "flow"],
  expectations: ["Expectations", "Erwartungen", "alarm"],
  webhooks: ["Webhooks", "Webhooks", "send"],
  mirrors: ["Mirrors", "Spiegel", "copy"],
  retention: ["Retention", "Aufbewahrung", "calendar"],
  targets: ["Targets", "Ziele", "cloud"],
  keys: ["OpenPGP keys", "OpenPGP-Schlüssel", "lock"],
};

addTexts(Object.fromEntries(Object.entries(RESOURCES).map(([name, texts]) => [`${name}.title`, texts.slice(0, 2)])));

/**
 * @param {string} name
 * @returns {string}
 */
export function titleOf(name) {
  return t(`${name}.title`);
}

/** @param {string} name */
export function iconOf(name) {
  return RESOURCES[/** @type {keyof RESOURCES} */ (name)][2];
}
