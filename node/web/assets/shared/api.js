// Requests to filegrid, with the session cookie of the web client or the token of the console.

/** Refusal or failure of a request. `status` is 0 if no response arrived. */
export class ApiError extends Error {
  constructor(status, problem = {}, retryAfterS = 0) {
    super(problem.detail ?? `status ${status}`);
    const { type, code, field, limit, scope, requestId, errors } = problem;
    Object.assign(this, { status, type, code, field, limit, scope, requestId, errors, retryAfterS });
  }

  /**
   * Returns true if the problem has a type, such as "code-required".
   * @param {string} type
   */
  is(type) {
    return this.type?.endsWith(type) ?? false;
  }
}

/**
 * User who is logged in. `me` is the response of `GET /me` in the web client, and `token` that of an operator.
 * @type {{name: string, token: string | null, scopes: Set<string>, me: any}}
 */
export const session = { name: "", token: null, scopes: new Set(), me: null };

/**
 * Sends `offline`, `online`, `ended` (the session), `refreshed` (`session.me`) and `switched` to the page. After
 * `switched` the cookie, which all tabs share, is no longer that of `session.me`: the page calls `resumeSession`.
 */
export const connection = new EventTarget();
const tabs = new BroadcastChannel("session");
tabs.onmessage = ({ data: id }) => {
  if (id !== (session.me?.id ?? null) || hasEnded) connection.dispatchEvent(new Event("switched"));
};
let hasEnded = false;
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
  const error = new ApiError(status, problem, Number(retryAfter) || 0);
  if (status === 401) {
    hasEnded = true;
    connection.dispatchEvent(new Event("ended"));
  }
  if (error.is("other-account")) connection.dispatchEvent(new Event("switched"));
  return error;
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

/** Returns the header fields that name the user of the page. The server refuses the cookie of another one. */
function authorization() {
  if (session.token) return { Authorization: `Bearer ${session.token}` };
  return session.me ? { "Filegrid-Account": session.me.id } : {};
}

/**
 * Names the user in a URL for downloads and elements of the page, which cannot send header fields.
 * @param {string} url
 */
export function withAccount(url) {
  return session.me ? `${url}${url.includes("?") ? "&" : "?"}asAccount=${encodeURIComponent(session.me.id)}` : url;
}

/** Sends a request and returns its response, which is a success. */
export async function request(method, route, { body, headers = {}, signal } = {}) {
  const id = session.me?.id;
  const response = await send(route, { method, body, signal, headers: { ...authorization(), ...headers } });
  // The next step of the caller would act for the new user.
  if (id !== session.me?.id) throw new ApiError(409, { type: "other-account" });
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

/** Sends a request whose refusal ends no session, unlike those of `request`. */
async function callOutside(route, object) {
  const options = object && { method: "POST", headers: { "Content-Type": "application/json" } };
  const response = await send(route, { ...options, body: JSON.stringify(object) });
  if (response.ok) return response.json();
  const problem = await response.json().catch(() => ({}));
  throw new ApiError(response.status, problem, Number(response.headers.get("Retry-After")) || 0);
}

function useSession(me) {
  hasEnded = false;
  Object.assign(session, { me, name: me?.name ?? "", scopes: new Set(me?.scopes.split(" ").filter(Boolean)) });
  if (me?.allowSharing === false) for (const scope of ["share.manage", "link.create"]) session.scopes.delete(scope);
}

/** Takes the user of the cookie, and tells the other tabs. */
async function adoptSession() {
  useSession(await callOutside("/me"));
  tabs.postMessage(session.me.id);
}

/**
 * Logs an account in.
 * @param {string} username
 * @param {string} password
 * @param {string} [code] The second factor.
 */
export async function logIn(username, password, code) {
  await callOutside("/apiaccess/login", { username, password, code: code || undefined, session: true });
  await adoptSession();
}

/** Logs an API user in. The page keeps neither keys nor a token. */
export async function logInWithKeys(keys) {
  await callOutside("/apiaccess/auth", { ...keys, session: true });
  await adoptSession();
}

/** Continues the session of this browser, whoever has begun it. Returns false if there is none. */
export async function resumeSession() {
  try {
    await adoptSession();
    return true;
  } catch (error) {
    if (error.status !== 401) throw error;
    hasEnded = true;
    return false;
  }
}

/** Reads the rights and settings of the present user again, and returns them. */
export async function refreshSession() {
  useSession(await call("GET", "/me"));
  connection.dispatchEvent(new Event("refreshed"));
  return session.me;
}

export function can(scope) {
  return session.scopes.has(scope);
}

/** @type {Record<string, string>} */
const RIGHT_SCOPES = { list: "file.list", download: "file.read", delete: "file.delete", rename: "file.rename" };
/** @type {Record<string, string[]>} */
const NAMED_RIGHTS = { RO: ["list", "download"], WO: ["upload", "mkdir"] };

/** Returns the user's folder that decides the rights in a directory, if any. */
export function folderAt(/** @type {string} */ directory) {
  /** @type {{name: string, rights: string[]}[]} */
  const folders = session.me?.folders ?? [];
  const above = folders.filter(({ name }) => `${directory}/`.startsWith(`/${name}/`));
  return above.sort((first, second) => second.name.length - first.name.length).at(0);
}

/**
 * Returns true if the user has one of the seven rights in a directory. It only decides what a page offers.
 * @param {string} right
 * @param {string} directory
 */
export function canIn(right, directory) {
  const rights = folderAt(directory)?.rights ?? session.me?.rights ?? NAMED_RIGHTS[session.me?.accessRights];
  return can(RIGHT_SCOPES[right] ?? "file.create") && (rights?.includes(right) ?? true);
}

export async function logOut() {
  const headers = authorization();
  useSession(null);
  await send("/apiaccess/logout", { method: "POST", headers });
  tabs.postMessage(null);
}
