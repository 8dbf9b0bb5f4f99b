// Description of LDAP directories and of the providers of single sign-on, for the web client and for the console.

import { call } from "/web/api.js";
import { choose } from "/web/dialogs.js";
import { element } from "/web/dom.js";
import { FieldError, showValues } from "/web/form_dialog.js";
import { visibleName } from "/web/format.js";
import { roleName, roleOf, roleSetting } from "./account_roles.js";
import { LIMITS } from "./common_settings.js";
import { DIRECTORY_WORDS, directorySettings, testDirectory } from "./directories.js";
import { folderRightsSettings, withRootRights } from "./folders.js";
import { isEmpty } from "./resource_settings.js";
import { wordsOf } from "./resource_words.js";
import { rowsControl } from "./rows_control.js";
import { accountScopesSetting } from "./scopes.js";
import { code, showTest } from "./view_parts.js";

/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Setting} Setting */

const WORDS = {
  ...DIRECTORY_WORDS,
  text: [
    "People log in with their company's account. Their groups decide what they may do.",
    "Menschen melden sich mit ihrem Firmenkonto an. Ihre Gruppen bestimmen ihre Rechte.",
  ],
  kind: ["Kind", "Art"],
  kind_oidc: ["OpenID Connect: Entra ID, Keycloak, Okta", "OpenID Connect: Entra ID, Keycloak, Okta"],
  kind_ldap: ["LDAP or Active Directory", "LDAP oder Active Directory"],
  empty: ["There are no providers yet.", "Es gibt noch keine Anbieter."],
  add: ["New provider", "Neuer Anbieter"],
  deleteText: [
    "Its people can no longer log in. Files stay.",
    "Seine Nutzer können sich nicht mehr anmelden. Dateien bleiben.",
  ],
  disableText: ["Its people can no longer log in.", "Seine Nutzer können sich nicht mehr anmelden."],
  nameHint: [
    "With OpenID Connect, the login page shows it on a button.",
    "Bei OpenID Connect zeigt die Anmeldeseite ihn auf einer Schaltfläche.",
  ],
  issuer: ["Issuer URL", "Issuer-URL"],
  issuerPlaceholder: ["https://login.example.com", "https://login.example.com"],
  issuerFault: [
    "Enter a URL that begins with https://, without /.well-known/…",
    "Geben Sie eine URL mit https:// ein, ohne /.well-known/…",
  ],
  clientId: ["Client ID", "Client-ID"],
  clientSecret: ["Client secret", "Client-Secret"],
  secretAgain: ["Enter it again with another issuer.", "Bei anderem Issuer erneut eingeben."],
  consoleUrl: ["URL of this console", "URL dieser Konsole"],
  rules: ["Rules", "Regeln"],
  rulesHint: [
    "The first rule with a group of the person applies. “*” is everybody.",
    "Es gilt die erste Regel mit einer Gruppe der Person. „*“ sind alle.",
  ],
  noRules: ["Add at least one rule.", "Fügen Sie mindestens eine Regel hinzu."],
  row: ["Rule {count}", "Regel {count}"],
  addRow: ["Add a rule", "Regel hinzufügen"],
  group: ["Group", "Gruppe"],
  groups: ["Groups", "Gruppen"],
  role: ["Role", "Rolle"],
  role_viewer: ["May only look", "Darf nur ansehen"],
  role_operator: ["Operator", "Betreiber"],
  chroot: ["Folder", "Ordner"],
  personHint: ["{name} is the name of the person.", "{name} ist der Name der Person."],
  nameClaim: ["Claim with the name", "Claim mit dem Namen"],
  groupsClaim: ["Claim with the groups", "Claim mit den Gruppen"],
  scope: ["Requested scopes", "Angeforderte Scopes"],
  recheckDays: ["Days that keys outlast a login", "Tage, die Schlüssel nach der Anmeldung gelten"],
  redirectUri: ["Redirect URI", "Redirect-URI"],
  loginUrl: ["Link for logging in", "Link zur Anmeldung"],
  registerText: ["Register this address at the provider.", "Tragen Sie diese Adresse beim Anbieter ein."],
  accessRights_none: ["Only add folders", "Nur Ordner hinzufügen"],
  keepAccounts: ["Keep the accounts", "Konten behalten"],
  keepAccountsText: [
    "The issuer has changed. Is it the same provider with the same people? Only then may they keep their accounts.",
    "Der Aussteller ist neu. Ist es derselbe Anbieter mit denselben Personen? Nur dann behalten sie ihre Konten.",
  ],
  incomplete: ["Not usable", "Nicht nutzbar"],
  needsExternalUrl: [
    "The server first needs the setting external_url.",
    "Der Server braucht zuerst die Einstellung external_url.",
  ],
};

const say = wordsOf("providers", WORDS);
/** The console has no directories. */
export const CONSOLE_WORDS = wordsOf("signOn", { ...WORDS, title: ["Single sign-on", "Single Sign-on"] });

const RULES_MAX_COUNT = 100;

/** @type {(at: import("./resource_types.js").Collection, rule?: Item) => Setting[]} */
function ruleSettings(at, rule) {
  const { site } = at;
  const group = { name: "group", isRequired: true, isNarrow: site.isOperator };
  if (site.isOperator) return [group, { name: "role", choices: ["viewer", "operator"], isNarrow: true }];
  const admits = (/** @type {Item} */ { accessRights, role }) => role || accessRights !== "none";
  const hint = say("personHint", { name: "{name}" });
  return [
    group,
    { ...roleSetting(at, rule), initial: null, isNarrow: true },
    {
      name: "accessRights",
      choices: ["RW", "RO", "WO", "none"],
      isNarrow: true,
      toForm: ({ accessRights, chroot }) => accessRights ?? (chroot ? "RW" : "none"),
      toApi: (value) => (value === "none" ? null : value),
      isShown: ({ role }) => !role || (role === rule?.role && rule?.accessRights),
    },
    {
      name: "chroot",
      isRequired: true,
      hint,
      isShown: admits,
      follow: rule ? undefined : (values) => roleOf(at, values).chroot ?? "/home/{name}",
    },
    ...folderRightsSettings(),
    ...LIMITS.map((setting) => ({ ...setting, isShown: admits })),
    ...accountScopesSetting(site, rule),
  ];
}

/**
 * Returns the control for the rules. A rule keeps the fields that only the API can set.
 * @param {import("./resource_types.js").Collection} at
 */
function rulesControl(at) {
  return rowsControl(
    (rule) => ruleSettings(at, rule),
    say,
    RULES_MAX_COUNT,
    (body, values, rule) => {
      const shown = ruleSettings(at, rule).map(({ name }) => name);
      // An empty value takes away what the role gives, but looks in the form like a missing one.
      const isKept = (/** @type {[string, unknown]} */ [name, value]) =>
        !shown.includes(name) || (values.role && isEmpty(value));
      const kept = Object.entries(rule ?? {}).filter(isKept);
      return { ...Object.fromEntries(kept), ...withRootRights(body, values) };
    },
  );
}

/** @param {Item} rule */
function ruleText({ group, role, accessRights, chroot, folders = [], scopes }) {
  const name = role && (chroot ? roleName(role) : say(`role_${role}`));
  const rights = [name, accessRights && say(`accessRights_${accessRights}`), chroot];
  const names = folders.map((/** @type {Item} */ { name }) => `+ ${name}`);
  const text = [...rights, ...names, scopes && say("administrator")].filter(Boolean).join(", ");
  return element("div", {}, visibleName(`${group}: ${text}`));
}

/** @type {import("./resource_types.js").Resource} */
export const PROVIDERS = {
  name: "providers",
  say,
  hasDependents: true,
  uses: ["roles"],
  nameOf: ({ name }) => name,
  noteOf: ({ issuer, urls }) => issuer ?? urls.join(", "),
  stateOf: ({ kind, redirectUri }) =>
    redirectUri || kind === "ldap" ? undefined : { tone: "warn", text: say("incomplete"), reason: say("needsExternalUrl") },
  columns: () => [
    {
      label: say("groups"),
      kind: "wide",
      show: ({ rules }) => visibleName(rules.map((/** @type {Item} */ { group }) => group).join(", ")),
    },
  ],
  settings: (at, provider) => {
    const { site } = at;
    const isDirectory = (/** @type {Item} */ values) => (provider ?? values).kind === "ldap";
    const oidc = { isShown: (/** @type {Item} */ values) => !isDirectory(values) };
    const secretHint = provider && say("secretAgain");
    const directory = site.isOperator ? undefined : directorySettings(at, provider, isDirectory);
    return [
      !provider && !site.isOperator && { name: "kind", choices: ["oidc", "ldap"] },
      { name: "name", isRequired: true, isFormOnly: true },
      { ...oidc, name: "issuer", isRequired: true },
      { ...oidc, name: "clientId", isRequired: true, isNarrow: true },
      { ...oidc, name: "clientSecret", type: "password", isSecret: true, isNarrow: true, hint: secretHint },
      ...(directory?.connection ?? []),
      site.isOperator && { name: "consoleUrl", isRequired: true, initial: location.origin },
      {
        name: "rules",
        control: rulesControl(at),
        initial: [undefined],
        toForm: ({ rules }) =>
          rules.map((/** @type {Item} */ rule) => ({ ...rule, role: roleOf(at, rule).name ?? rule.role })),
        show: (rules) => rules.map(ruleText),
      },
      directory?.test,
      { ...oidc, name: "nameClaim", placeholder: "preferred_username", fold: "more", isNarrow: true },
      { ...oidc, name: "groupsClaim", placeholder: "groups", fold: "more", isNarrow: true },
      { ...oidc, name: "scope", placeholder: "openid profile", fold: "more" },
      !site.isOperator && { name: "recheckDays", type: "number", min: 0, placeholder: "30", fold: "more" },
    ];
  },
  prepare: (body, { rules }, provider) => {
    if (rules.length === 0) throw new FieldError("rules", say("noRules"));
    return provider ? body : { kind: "oidc", ...body };
  },
  facts: (provider) => ["redirectUri", "loginUrl"].map((name) => provider[name] && [say(name), code(provider[name])]),
  actions: (provider, at) => {
    const test = () => showTest(at.nameOf(provider), call("POST", `${at.routeOf(provider.id)}/test`), at.explain);
    const run = provider.kind === "ldap" ? () => testDirectory(provider, at) : test;
    return [{ icon: "check", label: say("test"), isMain: true, run }];
  },
  sections: () => [],
  changed: async (provider, at, { issuer }) => {
    const choice = { label: say("keepAccounts"), value: true };
    if (!issuer || at.site.isOperator || !(await choose(`${choice.label}?`, say("keepAccountsText"), [choice]))) return;
    await call("POST", `${at.routeOf(provider.id)}/keep-accounts`);
  },
  created: ({ redirectUri }) =>
    redirectUri && showValues(say("redirectUri"), say("registerText"), [[say("redirectUri"), redirectUri]]),
};
