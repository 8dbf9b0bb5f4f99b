// Start of the web client: logs in. The views of files are loaded meanwhile.

import { connection, logIn, logInWithKeys, resumeSession, session } from "/web/api.js";
import { reasonOf } from "/web/errors.js";
import { loginPage } from "/web/login.js";
import { language, t } from "/web/texts.js";

const SECRET = { autocomplete: "current-password", isSecret: true };
const METHODS = [
  {
    fields: [
      { name: "username", label: "accountName", autocomplete: "username" },
      { name: "password", label: "password", ...SECRET },
    ],
    logIn: ({ username, password }) => logIn(username, password),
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
  },
];

const workspace = import("./workspace.js");

function showLogin(options = {}) {
  document.title = `${t("logIn")} – filegrid`;
  const page = loginPage({ title: t("loginTitle"), text: t("loginText"), methods: METHODS, loggedIn, ...options });
  document.getElementById("app").replaceChildren(page);
}

async function loggedIn() {
  const loaded = await workspace.catch(() => null);
  // A browser does not request a module again that it has failed to load.
  if (loaded) await loaded.openWorkspace(showLogin);
  else showLogin({ text: t("pageIsIncomplete") });
}

async function start() {
  document.documentElement.lang = language;
  connection.addEventListener("ended", async () => {
    if (!(await workspace).closeWorkspace()) return;
    showLogin({ text: t("sessionEnded"), name: session.token ? "" : session.name });
  });
  try {
    if (await resumeSession()) await loggedIn();
    else showLogin();
  } catch (error) {
    showLogin({ text: reasonOf(error) });
  }
}

start();
