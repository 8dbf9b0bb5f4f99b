// Begins an upload: continues what was interrupted, and asks what happens to names that exist.

import { choose } from "/web/dialogs.js";
import { findTaken, makeDirectory } from "./file_requests.js";
import { visibleName } from "/web/format.js";
import { freeNames, join, nameOf, parentOf } from "/web/paths.js";
import { t } from "/web/texts.js";
import { uploads } from "./upload_queue.js";

/** Returns the first name of a path, as in "photos" of "photos/2026/1.jpg". */
const topOf = (path) => path.split("/", 1)[0];

/** Uploads what `readSelection` and `readDrop` return into a directory. */
export async function startUpload(directory, { files, emptyFolders }) {
  const left = uploads.resumeInterrupted(directory, files);
  if (left.length === 0 && emptyFolders.length === 0) return;
  const tops = [...new Set([...left.map(({ path }) => path), ...emptyFolders].map(topOf))];
  const renamed = await settleNames(directory, tops);
  if (!renamed) return;
  const targetOf = (path) => {
    const top = topOf(path);
    return join(directory, renamed.get(top) + path.slice(top.length));
  };
  const label = tops.length === 1 ? tops[0] : t("items", { count: tops.length });
  const all = left.map(({ file, path }) => {
    const target = targetOf(path);
    return { file, path, directory: parentOf(target), name: nameOf(target) };
  });
  if (all.length > 0) await uploads.add(directory, label, all);
  for (const path of emptyFolders) await makeDirectory(targetOf(path));
}

/** Returns the new names by the old ones, or null if the user cancels. */
async function settleNames(directory, names) {
  const taken = await findTaken(directory, names);
  const existing = names.filter((name) => taken.has(name));
  const keep = new Map(names.map((name) => [name, name]));
  if (existing.length === 0) return keep;
  const title = t("existsTitle", { count: existing.length, name: visibleName(existing[0]) });
  const choice = await choose(title, t("existsText", { count: existing.length }), [
    { label: t("replace"), value: "replace" },
    { label: t("keepBoth"), value: "number" },
  ]);
  if (choice === "replace") return keep;
  if (choice !== "number") return null;
  const free = freeNames(names, taken);
  return new Map(names.map((name, index) => [name, free[index]]));
}
