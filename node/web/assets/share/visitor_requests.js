// Requests of a visitor to a share link.

/** Path of the link, which contains its secret. */
export const LINK = location.pathname.replace(/\/+$/, "");
// Without this type, browsers would ask for a password themselves.
const JSON_TYPE = { Accept: "application/json" };
const STALLED_MS = 60_000;

/** Refusal or failure of a request. `status` is 0 if no response arrived. */
export class RequestError extends Error {
  /**
   * @param {number} status
   * @param {string} text Body of the response.
   * @param {string | null} retryAfter
   */
  constructor(status, text = "", retryAfter = null) {
    const { detail, code } = problemOf(text);
    super(detail ?? `status ${status}`);
    this.code = code;
    this.status = status;
    this.retryAfterS = Number(retryAfter) || 0;
  }
}

/**
 * @param {string} text
 * @returns {{detail?: string, code?: string}}
 */
function problemOf(text) {
  try {
    return JSON.parse(text) ?? {};
  } catch {
    return {}; // A proxy may have answered.
  }
}

/**
 * Returns an error of a request, and throws any other: that is a fault of the page.
 * @param {unknown} error
 */
export function asRequestError(error) {
  if (error instanceof RequestError) return error;
  throw error;
}

/**
 * Sends a request and returns its response, which is a success.
 * @param {string} method
 * @param {string} url
 * @param {{headers?: Record<string, string>, body?: string, signal?: AbortSignal}} options
 */
export async function request(method, url, { headers, ...options } = {}) {
  const response = await fetch(url, { method, headers: { ...JSON_TYPE, ...headers }, ...options }).catch(() => null);
  if (!response) throw new RequestError(0);
  if (response.ok) return response;
  throw new RequestError(response.status, await response.text().catch(() => ""), response.headers.get("Retry-After"));
}

/** @param {string} route Route below the link. */
export async function read(route) {
  const response = await request("GET", LINK + route);
  return response.json().catch(() => Promise.reject(new RequestError(0)));
}

/**
 * @param {string} route Route below the link.
 * @param {object} object
 */
export function post(route, object) {
  const headers = { "Content-Type": "application/json" };
  return request("POST", LINK + route, { headers, body: JSON.stringify(object) });
}

/**
 * Returns the URL of a file, or of an archive of folders and several files.
 * @param {string[]} paths
 */
export function downloadUrlOf(paths) {
  return `${LINK}/files?${new URLSearchParams(paths.map((path) => ["path", path]))}`;
}

/**
 * Sends a body and reports its progress, which `fetch` cannot.
 * @param {string} method
 * @param {string} url
 * @param {{headers?: Record<string, string>, body: Blob | FormData}} options
 * @param {(sentBytes: number, totalBytes: number) => void} progress
 * @returns {Promise<void>}
 */
export function sendBody(method, url, { headers, body }, progress) {
  return new Promise((resolve, reject) => {
    const sending = new XMLHttpRequest();
    let timer = 0;
    const expectProgress = () => {
      clearTimeout(timer);
      timer = window.setTimeout(() => sending.abort(), STALLED_MS);
    };
    const fail = () => reject(new RequestError(0));
    sending.upload.onprogress = ({ loaded, total }) => {
      expectProgress();
      progress(loaded, total);
    };
    sending.onload = () => {
      const { status, responseText } = sending;
      if (status >= 200 && status < 300) resolve();
      else reject(new RequestError(status, responseText, sending.getResponseHeader("Retry-After")));
    };
    Object.assign(sending, { onerror: fail, onabort: fail, onloadend: () => clearTimeout(timer) });
    sending.open(method, url);
    for (const [name, value] of Object.entries({ ...JSON_TYPE, ...headers })) sending.setRequestHeader(name, value);
    expectProgress();
    sending.send(body);
  });
}
