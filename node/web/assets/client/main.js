// Start of the web client: logs in, and follows the session that all tabs share. The views of files load meanwhile.

import { call, connection, logIn, logInWithKeys, resumeSession, session } from "/web/api.js";
import { reasonOf } from "/web/errors.js";
import { brandName, loginPage, readBrand, readProviders, takeSignOnResult, useBrand } from "/web/login.js";
import { addTexts, language, t } from "/web/texts.js";

// This restores the address, so it comes before all that reads it.
const signOnFailure = takeSignOnResult();
const association = new URLSearchParams(location.search).get("association");

// The token is a secret, and must not stay in the history of the browser.
const [invitation, setup] = ["invitation", "setup"].map((name) =>
  new URLSearchParams(location.hash.slice(1)).get(name),
);
if (invitation || setup) history.replaceState(null, "", location.pathname + location.search);

/**
 * Adds the association of the address to a name that has none. A mail address has a dot after its last `@`.
 * @param {string} name
 */
function loginOf(name) {
  return association && !/@[^@.]*$/.test(name) ? `${name}@${association}` : name;
}

addTexts({
  areKeys: [
    "These are API keys. Choose “Use API keys” below.",
    "Das sind API-Schlüssel. Wählen Sie unten die Anmeldung damit.",
  ],
});

const SECRET = { autocomplete: "current-password", isSecret: true };
/** @type {import("/web/login.js").Method[]} */
const METHODS = [
  {
    fields: [
      { name: "username", label: "accountName", autocomplete: "username" },
      { name: "password", label: "password", ...SECRET },
    ],
    logIn: ({ username, password, code }) => {
      // The first start prints such keys, and people try them here.
      const isKey = /^AK_/.test(username) && /^sk_/.test(password);
      const explain = (/** @type {any} */ error) =>
        Promise.reject(isKey && error.status === 401 ? new Error(t("areKeys")) : error);
      return logIn(loginOf(username), password, code).catch(explain);
    },
    requestReset: (username) => call("POST", "/apiaccess/reset", { username: loginOf(username) }),
    wrongText: "wrongPassword",
    choiceText: "useAccount",
  },
  {
    // The keys as the first start of a node prints them.
    fields: [
      { name: "AssociationKey", label: "associationKey", placeholder: "00000000-0000-…" },
      { name: "AccessKey", label: "accessKey", placeholder: "AK_…", autocomplete: "username" },
      { name: "SecretKey", label: "secretKey", placeholder: "sk_…", ...SECRET },
    ],
    logIn: logInWithKeys,
    wrongText: "wrongKeys",
    choiceText: "useKeys",
    text: "loginKeysText",
  },
];

const app = /** @type {HTMLElement} */ (document.getElementById("app"));
// A browser does not request a module again that it has failed to load.
const workspace = import("./workspace.js").catch(() => null);
const query = association ? `?${new URLSearchParams({ association })}` : "";
const providers = readProviders("/apiaccess/oidc", query);
/**
 * ID of the user whose page is shown, or null for the login page.
 * @type {string | null}
 */
let shownId = null;
/**
 * End of the queue of `follow`. Two requests at once could be answered in the wrong order.
 * @type {Promise<unknown>}
 */
let following;

/** @param {{notice?: string, name?: string, error?: string, logoutHref?: string}} options */
function showLogin(options = {}) {
  shownId = null;
  document.title = `${t("logIn")} – ${brandName()}`;
  const texts = { title: t("loginTitle", { name: brandName() }), text: t("loginText") };
  app.replaceChildren(loginPage({ ...texts, methods: METHODS, providers, loggedIn: showUser, ...options }));
}

/**
 * Returns the function that builds the page of what the user must do first.
 * @param {boolean} mustEnrol
 */
async function loadDutyPage(mustEnrol) {
  if (mustEnrol) return (await import("./profile_totp.js")).enrolmentPage;
  return (await import("./new_password.js")).mustChangePage;
}

/** Shows the page of `session.me`, unless it is shown already. */
async function showUser() {
  const { id, mustEnrol, mustChangePassword, provider, singleSignOn } = session.me;
  if (shownId === id) return;
  shownId = id;
  useBrand(session.me.brand);
  const files = await workspace;
  files?.closeWorkspace();
  const hasDuty = mustEnrol || mustChangePassword;
  const dutyPage = hasDuty && (await loadDutyPage(mustEnrol).catch(() => null));
  if (shownId !== id) return;
  if (!files || (hasDuty && !dutyPage)) return showLogin({ notice: t("pageIsIncomplete") });
  const logoutHref = singleSignOn && `/apiaccess/oidc/${encodeURIComponent(provider)}/logout`;
  if (!dutyPage) return files.openWorkspace(() => showLogin({ logoutHref }));
  const done = () => {
    shownId = null;
    showUser();
  };
  app.replaceChildren(dutyPage(done, () => showLogin()));
}

/**
 * Asks for a new login above an open form, which the same person can then send.
 * @param {string} name
 */
function coverWithLogin(name) {
  if (document.querySelector(".login-cover")) return;
  const cover = document.createElement("dialog");
  const loggedIn = () => {
    cover.remove();
    if (shownId === session.me.id) connection.dispatchEvent(new Event("online"));
    else showUser();
  };
  const texts = { title: t("loginTitle", { name: brandName() }), text: t("loginText"), notice: t("sessionEnded") };
  cover.append(loginPage({ ...texts, methods: METHODS, providers, loggedIn, name }));
  Object.assign(cover, { className: "login-cover", ariaLabel: t("logIn") });
  // Escape must not reveal the page of a person who may have left the desk.
  cover.addEventListener("close", () => cover.isConnected && location.reload());
  document.body.append(cover);
  cover.showModal();
}

/**
 * Shows the user of the cookie, or else the login page.
 * @param {boolean} isUnexpected True if the server has refused the session, and no other tab has logged out.
 */
async function follow(isUnexpected) {
  const before = session.me;
  if (await resumeSession().catch(() => false)) {
    document.querySelector(".login-cover")?.remove();
    if (shownId !== session.me.id) showUser();
    // Requests have failed with a cookie that was replaced meanwhile. They can be repeated.
    else if (isUnexpected) connection.dispatchEvent(new Event("online"));
  } else if (shownId !== null && isUnexpected && document.querySelector(".form-dialog form")) {
    coverWithLogin(before?.hasPassword ? before.login : "");
  } else if (shownId !== null) {
    (await workspace)?.closeWorkspace();
    for (const dialog of document.querySelectorAll("dialog")) dialog.close();
    showLogin(isUnexpected ? { notice: t("sessionEnded"), name: before?.hasPassword ? before.login : "" } : {});
  }
}

async function start() {
  document.documentElement.lang = language;
  const branding = readBrand(query);
  try {
    if (invitation) {
      const [{ showInvitation }] = await Promise.all([import("./new_password.js"), branding]);
      return await showInvitation(app, invitation, showLogin);
    }
    if (setup) return app.replaceChildren((await import("./first_run.js")).firstRunPage(setup, showUser, showLogin));
    const [isLoggedIn] = await Promise.all([resumeSession(), branding]);
    if (!isLoggedIn) return showLogin({ error: signOnFailure });
  } catch (error) {
    return showLogin({ notice: reasonOf(error) });
  }
  showUser().then(async () => {
    if (signOnFailure) (await import("/web/toasts.js")).showToast(signOnFailure, { isError: true });
  });
}

connection.addEventListener("ended", () => (following = following.then(() => follow(true))));
connection.addEventListener("switched", () => (following = following.then(() => follow(false))));
// A change in the profile ends running requests before its response brings the new cookie.
connection.addEventListener("changing", (event) => {
  following = Promise.allSettled([following, /** @type {CustomEvent} */ (event).detail]);
});
following = start();
