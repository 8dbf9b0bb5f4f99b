// Start of the operator's console: logs in, and shows the view that the address names.

import "./console_texts.js";
import { call, connection, session } from "/web/api.js";
import { failuresView, sessionsView } from "./console_activity.js";
import { associationView } from "./console_association.js";
import { associationsView } from "./console_associations.js";
import { mirrorView, mirrorsView } from "./console_mirrors.js";
import { operatorsView } from "./console_operators.js";
import { overviewView } from "./console_overview.js";
import { webhookView, webhooksView } from "./console_webhooks.js";
import { element } from "/web/dom.js";
import { reasonOf } from "/web/errors.js";
import { loginPage } from "/web/login.js";
import { Navigation } from "/web/navigation.js";
import { language, t } from "/web/texts.js";
import { watchConnection } from "/web/toasts.js";

/** Views by their address. `one` shows the item whose ID follows in the address. */
const PLACES = {
  overview: { icon: "overview", all: overviewView },
  associations: { icon: "people", all: associationsView, one: associationView },
  sessions: { icon: "activity", all: sessionsView },
  failures: { icon: "warning", all: failuresView },
  webhooks: { icon: "send", all: webhooksView, one: webhookView },
  mirrors: { icon: "copy", all: mirrorsView, one: mirrorView },
  operators: { icon: "key", all: operatorsView },
};
/** The token stays in this tab. A cookie would be sent to all other ports of the host too. */
const TOKEN_KEY = "operator token";

const app = document.getElementById("app");
const dock = document.getElementById("dock");
let navigation = null;
let view = null;

async function logIn({ token }) {
  // `fetch` fails for other characters in a field, as if the server were away.
  Object.assign(session, { token: token.replace(/[^!-~]/g, "?"), renewAt: Infinity });
  const { items } = await call("GET", "/admin/operators");
  session.name = items.find((operator) => operator.isCaller).name;
  sessionStorage.setItem(TOKEN_KEY, token);
}

function showLogin(text = t("consoleLoginText")) {
  view?.close();
  [navigation, view, session.token] = [null, null, null];
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  dock.hidden = true;
  document.title = `${t("logIn")} – filegrid`;
  const field = {
    name: "token",
    label: "token",
    placeholder: "op_…",
    autocomplete: "current-password",
    isSecret: true,
  };
  const methods = [{ fields: [field], logIn, wrongText: "wrongToken" }];
  app.replaceChildren(loginPage({ title: t("console"), text, methods, loggedIn: showConsole }));
}

function logOut(text) {
  sessionStorage.removeItem(TOKEN_KEY);
  showLogin(text);
}

function showConsole() {
  const places = Object.entries(PLACES).map(([name, { icon }]) => ({
    view: name,
    href: `#${name}`,
    icon,
    label: t(name),
  }));
  navigation = new Navigation({ places, logOut });
  app.replaceChildren(navigation.root, element("main", { id: "main" }));
  dock.hidden = false;
  showAddress();
}

function showAddress() {
  if (!navigation) return;
  // IDs are UUIDs. Other text from a link must not become part of a request.
  const [, wanted, id] = /^#([a-z]+)(?:\/([0-9a-f-]+))?$/.exec(location.hash) ?? [];
  const name = Object.hasOwn(PLACES, wanted) ? wanted : "overview";
  const { all, one } = PLACES[name];
  view?.close();
  view = (id && one ? one : all)(navigation.opener(), id);
  document.title = `${t(name)} – filegrid`;
  navigation.mark(name);
  document.getElementById("main").replaceChildren(view.root);
  view.open();
}

async function start() {
  document.documentElement.lang = language;
  watchConnection();
  addEventListener("hashchange", showAddress);
  connection.addEventListener("ended", () => navigation && logOut(t("tokenEnded")));
  const token = sessionStorage.getItem(TOKEN_KEY);
  if (!token) return showLogin();
  try {
    await logIn({ token });
    showConsole();
  } catch (error) {
    if (error.status === 401) logOut(t("tokenEnded"));
    else showLogin(reasonOf(error));
  }
}

start();
