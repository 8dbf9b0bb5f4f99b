// Changes of the own account. The server accepts them only shortly after a login, so the user may have to repeat it.

import { call, connection, logIn, session } from "/web/api.js";
import { choose } from "/web/dialogs.js";
import { reasonOf } from "/web/errors.js";
import { FieldError, showForm } from "/web/form_dialog.js";
import { rememberAddress } from "/web/login.js";
import { t } from "/web/texts.js";

/** Form that the user had filled in when the tab left for the provider. It holds no secret. */
const DRAFT_KEY = "profile draft";

/** @typedef {{form: string, values: Record<string, any>}} Draft */

/** Asks for the password, and for the code if the account has a second factor. Returns true after the login. */
async function askForPassword() {
  const { login, hasTotp } = session.me;
  const code = { name: "secondFactor", label: t("loginCode"), hint: t("anyCode"), autocomplete: "one-time-code" };
  const wrongText = t(hasTotp ? "wrongPasswordOrCode" : "wrongOwnPassword");
  return showForm(t("confirmLogin"), {
    text: t("confirmLoginText"),
    fields: [
      { name: "password", label: t("password"), type: "password", autocomplete: "current-password", isRequired: true },
      hasTotp && { ...code, isRequired: true },
    ],
    action: t("continueChange"),
    save: ({ password, secondFactor }) => logIn(login, password, secondFactor),
    explain: (error) => (error.status === 401 ? wrongText : reasonOf(error)),
  });
}

/**
 * Sends the browser to the provider, if the user agrees. Returns false.
 * @param {Draft} [draft]
 */
async function leaveForProvider(draft) {
  if (await choose(t("confirmLogin"), t("confirmAtProvider"), [{ label: t("continueChange"), value: true }])) {
    if (draft) sessionStorage.setItem(DRAFT_KEY, JSON.stringify({ ...draft, id: session.me.id }));
    rememberAddress();
    location.assign(`/apiaccess/oidc/${encodeURIComponent(session.me.provider)}?fresh=true`);
  }
  return false;
}

/**
 * Returns the form that a login at the provider has interrupted, once.
 * @returns {Draft | null}
 */
export function takeDraft() {
  const draft = JSON.parse(sessionStorage.getItem(DRAFT_KEY) ?? "null");
  sessionStorage.removeItem(DRAFT_KEY);
  return draft?.id === session.me.id ? draft : null;
}

/**
 * Sends a request that changes the own account, and returns its response.
 * @param {string} method
 * @param {string} route
 * @param {object} [body]
 * @param {{draft?: Draft, password?: string}} known Input that the user need not repeat after a login.
 */
export async function changeAccount(method, route, body, { draft, password } = {}) {
  const send = async () => {
    const response = call(method, route, body);
    connection.dispatchEvent(new CustomEvent("changing", { detail: response }));
    const result = await response;
    // Other tabs may have seen the old cookie end, and learn of the new one in this way.
    connection.dispatchEvent(new Event("switched"));
    return result;
  };
  try {
    return await send();
  } catch (/** @type {any} */ error) {
    if (!error.is?.("login-required")) throw error;
  }
  const { singleSignOn, login, hasTotp } = session.me;
  if (password && !hasTotp) {
    await logIn(login, password).catch((error) => {
      throw error.status === 401 ? new FieldError("currentPassword", t("wrongOwnPassword")) : error;
    });
  } else if (!(await (singleSignOn ? leaveForProvider(draft) : askForPassword()))) throw new Error(t("notChanged"));
  return send();
}
