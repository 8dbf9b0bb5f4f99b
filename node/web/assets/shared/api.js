// Requests to filegrid, with the session cookie of an account or the token of an API user.

/** Refusal or failure of a request. `status` is 0 if no response arrived. */
export class ApiError extends Error {
  constructor(status, problem = {}, retryAfterS = 0) {
    super(problem.detail ?? `status ${status}`);
    Object.assign(this, { status, type: problem.type, requestId: problem.requestId, retryAfterS });
  }
}

/** Who is logged in. `token` is that of an API user. An account has a cookie instead, which scripts cannot read. */
export const session = { name: "", token: null, renewAt: 0, scopes: new Set() };

/** Sends `offline`, `online` and `ended` (the session) to the page. */
export const connection = new EventTarget();
let isOffline = false;

/** Notes if the server was reached. */
export function setOffline(offline) {
  if (isOffline === offline) return;
  isOffline = offline;
  connection.dispatchEvent(new Event(offline ? "offline" : "online"));
}

/** Returns the error of a response that is not a success. */
export function errorOf(status, text, retryAfter) {
  let problem;
  try {
    problem = JSON.parse(text);
  } catch {
    problem = {}; // A proxy may have answered.
  }
  if (status === 401) connection.dispatchEvent(new Event("ended"));
  return new ApiError(status, problem, Number(retryAfter) || 0);
}

async function send(route, options) {
  let response;
  try {
    response = await fetch(route, options);
  } catch (error) {
    if (error.name === "AbortError") throw error;
    setOffline(true);
    throw new ApiError(0);
  }
  setOffline(false);
  return response;
}

/** Returns the header fields that identify an API user. Its token is renewed when half of its time is over. */
export async function authorization() {
  if (!session.token) return {};
  if (Date.now() > session.renewAt) {
    const headers = { Authorization: `Bearer ${session.token}` };
    const response = await send("/apiaccess/renew", { method: "POST", headers });
    if (response.ok) useToken(await response.json());
  }
  return { Authorization: `Bearer ${session.token}` };
}

function useToken({ token, expires_in: lifetimeS }) {
  const claims = token.split(".")[1].replaceAll("-", "+").replaceAll("_", "/");
  session.token = token;
  session.renewAt = Date.now() + lifetimeS * 500;
  session.scopes = new Set(JSON.parse(atob(claims)).scope.split(" "));
}

/** Sends a request and returns its response, which is a success. */
export async function request(method, route, { body, headers = {}, signal } = {}) {
  const response = await send(route, { method, body, signal, headers: { ...headers, ...(await authorization()) } });
  if (!response.ok) throw errorOf(response.status, await response.text(), response.headers.get("Retry-After"));
  return response;
}

/** Sends an object, if there is one, as JSON. Returns the one in the response, or null. */
export async function call(method, route, object, signal) {
  const headers = object ? { "Content-Type": "application/json" } : {};
  const text = await (await request(method, route, { headers, signal, body: JSON.stringify(object) })).text();
  return text ? JSON.parse(text) : null;
}

export function post(route, object = {}, signal) {
  return call("POST", route, object, signal);
}

/** Returns the first pages of a list as one: `{items, cursor}`, and other fields of the last one. */
export async function readPages(route, count = 1) {
  const items = [];
  let page = {};
  for (let read = 0; read < count && (read === 0 || page.cursor); read += 1) {
    const query = read === 0 ? "" : `${route.includes("?") ? "&" : "?"}cursor=${encodeURIComponent(page.cursor)}`;
    page = await call("GET", route + query);
    items.push(...page.items);
  }
  return { ...page, items };
}

async function logInAt(route, object) {
  const headers = { "Content-Type": "application/json" };
  const response = await send(route, { method: "POST", headers, body: JSON.stringify(object) });
  if (response.ok) return response.json();
  // Wrong keys do not end a session, as `errorOf` would.
  throw new ApiError(response.status, await response.json().catch(() => ({})), response.headers.get("Retry-After"));
}

/** Logs an account in. */
export async function logIn(username, password) {
  useSession(username, await logInAt("/apiaccess/login", { username, password, session: true }));
  localStorage.setItem("account", username);
}

function useSession(name, { scope }) {
  Object.assign(session, { name, token: null, scopes: new Set(scope.split(" ")) });
}

/** Logs an API user in. Its token stays in memory, so the page forgets it when it is closed or reloaded. */
export async function logInWithKeys(keys) {
  useToken(await logInAt("/apiaccess/auth", keys));
  session.name = keys.AccessKey;
  localStorage.removeItem("account");
}

/** Continues the session of the last login in this browser. Returns false if it has ended. */
export async function resumeSession() {
  const name = localStorage.getItem("account");
  if (!name) return false;
  try {
    useSession(name, await call("POST", "/apiaccess/renew"));
    return true;
  } catch (error) {
    if (error.status === 401) return false;
    throw error;
  }
}

export function can(scope) {
  return session.scopes.has(scope);
}

export async function logOut() {
  const isAccount = !session.token;
  Object.assign(session, { name: "", token: null, scopes: new Set() });
  localStorage.removeItem("account");
  if (isAccount) await send("/apiaccess/logout", { method: "POST" });
}
