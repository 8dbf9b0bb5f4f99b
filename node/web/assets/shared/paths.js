// Paths of files, and the addresses of the page that show them.

/** Returns the path of an entry in a directory. */
export function join(directory, name) {
  return directory === "/" ? `/${name}` : `${directory}/${name}`;
}

/** Returns the directory of a path. */
export function parentOf(path) {
  return path.slice(0, path.lastIndexOf("/")) || "/";
}

export function nameOf(path) {
  return path.slice(path.lastIndexOf("/") + 1);
}

/** Returns the address of a directory, or of a file in it that the page shows. */
export function addressOf(directory, file) {
  const path = directory.split("/").map(encodeURIComponent).join("/");
  return `#${path}${file === undefined ? "" : `?view=${encodeURIComponent(file)}`}`;
}

/** Returns the address of the history of a file or directory. */
export function historyAddressOf(path, isFile = false) {
  return `#manage/history?${isFile ? "file" : "path"}=${encodeURIComponent(path)}`;
}

/** Returns the address of a search for a text below a directory. */
export function searchAddressOf(directory, text) {
  return `#search?${new URLSearchParams({ in: directory, for: text })}`;
}

/** Returns what the address of the page names: `{view, directory, file}`. */
export function readAddress(hash = location.hash) {
  const [, view] = /^#(bin|search|shares|profile|manage)(?:[/?]|$)/.exec(hash) ?? [];
  if (view) return { view };
  const [path, query = ""] = hash.slice(1).split("?");
  const decode = (text) => {
    try {
      return decodeURIComponent(text);
    } catch {
      return text;
    }
  };
  const names = path.split("/").map(decode).filter(Boolean);
  const file = query.startsWith("view=") ? decode(query.slice("view=".length)) : undefined;
  return { view: "files", directory: `/${names.join("/")}`, file };
}

/** Splits a name before its extension. */
export function splitName(name) {
  const dot = name.lastIndexOf(".");
  return dot > 0 ? [name.slice(0, dot), name.slice(dot)] : [name, ""];
}

/** Returns names that are free in a directory. Those that are `taken` get a number: "report (1).pdf". */
export function freeNames(names, taken) {
  const used = new Set([...taken.keys(), ...names]);
  return names.map((name) => {
    if (!taken.has(name)) return name;
    const [stem, extension] = splitName(name);
    let [free, number] = [name, 0];
    while (used.has(free)) free = `${stem} (${(number += 1)})${extension}`;
    used.add(free);
    return free;
  });
}
