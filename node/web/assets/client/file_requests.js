// Requests for files and directories. A list in a request has at most 10,000 entries.

import { call, can, post, request, session } from "/web/api.js";
import { splitName } from "/web/paths.js";

const LIST_MAX = 10_000;

function* parts(list) {
  for (let start = 0; start < list.length; start += LIST_MAX) yield list.slice(start, start + LIST_MAX);
}

/** Returns a page of a directory: `{items, cursor, total}`. */
export function listPage(options, signal) {
  return post("/api/list/entries", options, signal);
}

export function makeDirectory(path) {
  return post("/api/mkdir", { Params: path });
}

/** Uploads a form with files and `meta`. */
export function uploadForm(form) {
  return request("POST", "/api/upload", { body: form });
}

export async function removePaths(paths) {
  for (const part of parts(paths)) await post("/api/delete", { Filelist: part });
}

/** Moves entries. `moves` is a list of `{from, to}`. */
export async function movePaths(moves) {
  for (const part of parts(moves)) await post("/api/move", { Movelist: part });
}

export async function copyPaths(copies) {
  for (const part of parts(copies)) await post("/api/copy", { Copylist: part });
}

/** Returns a pattern that matches only the text itself. */
export function escapePattern(text) {
  return text.replace(/[*?[\]{}\\!]/g, "[$&]");
}

/** Returns a pattern for names that contain a text, in capital or small letters. */
export function patternOf(text) {
  const letters = [...text].map((letter) => {
    const [lower, upper] = [letter.toLowerCase(), letter.toUpperCase()];
    if (lower === upper || [...lower].length > 1 || [...upper].length > 1) return escapePattern(letter);
    return `[${lower}${upper}]`;
  });
  return `*${letters.join("")}*`;
}

/** Returns the names in a directory that some new names, or the same ones with a number, could collide with. */
export async function findTaken(directory, names) {
  const taken = new Set();
  const options = { path: directory };
  // One request for a name is cheaper than all pages of a large directory.
  if (names.length === 1) options.match = `${escapePattern(splitName(names[0])[0])}*`;
  try {
    do {
      const { items, cursor } = await listPage(options);
      for (const { name } of items) taken.add(name);
      options.cursor = cursor;
    } while (options.cursor);
  } catch (error) {
    // The directory does not exist yet, or the account may only upload.
    if (error.status !== 404 && error.status !== 403) throw error;
  }
  return taken;
}

/**
 * Returns the subdirectories of a directory, sorted by name. Directories have the size 0, so the list by size begins
 * with them, and the files of a large directory need not be read.
 */
export async function listDirectories(path, signal) {
  const found = [];
  const options = { path, sort: "size" };
  do {
    const { items, cursor } = await listPage(options, signal);
    found.push(...items.filter((entry) => entry.type === "directory"));
    options.cursor = items.at(-1)?.size === 0 ? cursor : null;
  } while (options.cursor);
  return found;
}

/** Creates a link that works without a token, and returns its path: a link may name another host than this page. */
async function createLink(method, paths, fileName) {
  const { url } = await post("/api/links", { method, paths, fileName });
  return new URL(url).pathname;
}

/** Returns a URL of a file for elements of the page, which cannot send a token. */
export async function urlOf(path) {
  if (session.token) return createLink("download", [path]);
  return `/api/download/single?path=${encodeURIComponent(path)}`;
}

/** Returns a URL of a ZIP archive. */
export async function archiveUrlOf(paths, fileName) {
  try {
    if (can("link.create")) return await createLink("zip", paths, fileName);
  } catch (error) {
    // Many paths do not fit into a link.
    if (error.status !== 413 || session.token) throw error;
  }
  const { rslt: id } = await post("/api/download/prepare", { Filelist: paths });
  return `/api/download/multi?id=${id}`;
}

/** Returns the newest deleted entries: `{items, cursor}`. */
export function binPage(cursor, signal) {
  const query = cursor ? `?cursor=${encodeURIComponent(cursor)}` : "";
  return call("GET", `/bin${query}`, undefined, signal);
}

export function restoreFromBin(id, to) {
  return post(`/bin/${id}/restore`, { to });
}

/** Removes an entry of the bin for good, or all of them. */
export function purgeBin(id) {
  return request("DELETE", id ? `/bin/${id}` : "/bin");
}

/** Returns `{usedBytes, freeBytes}`, or null if the server does not tell. */
export async function readSpace() {
  const names = ["quota-used-bytes", "quota-available-bytes"];
  const body = `<propfind xmlns="DAV:"><prop>${names.map((name) => `<${name}/>`).join("")}</prop></propfind>`;
  const response = await request("PROPFIND", "/dav/", { headers: { Depth: "0" }, body });
  const answer = new DOMParser().parseFromString(await response.text(), "application/xml");
  const [usedBytes, freeBytes] = names.map((name) => {
    const text = answer.getElementsByTagNameNS("DAV:", name)[0]?.textContent;
    return text ? Number(text) : NaN;
  });
  return Number.isFinite(usedBytes) && Number.isFinite(freeBytes) ? { usedBytes, freeBytes } : null;
}
