// Dialog that finds names at any depth below a directory.

import { showDialog } from "/web/dialogs.js";
import { element } from "/web/dom.js";
import { reasonOf } from "/web/errors.js";
import { listPage, patternOf } from "./file_requests.js";
import { kindOf, visibleName } from "/web/format.js";
import { entryIcon, icon } from "/web/icons.js";
import { addressOf, parentOf } from "/web/paths.js";
import { t } from "/web/texts.js";

/** Beyond this number, a longer text helps more than a longer list. */
const SHOWN_MAX_COUNT = 200;
/** Each search may read a large tree, so it begins only after a pause in the typing. */
const TYPING_PAUSE_MS = 300;

/**
 * Returns the link to an entry that was found.
 * @param {{name: string, path: string, type: string}} entry
 * @param {() => void} close
 */
function rowOf({ name, path, type }, close) {
  const href = type === "directory" ? addressOf(path) : addressOf(parentOf(path), name);
  const place = element("span", { class: "soft" }, visibleName(parentOf(path)));
  const text = element("span", {}, element("span", {}, visibleName(name)), place);
  return element("li", {}, element("a", { href, onclick: () => close() }, entryIcon(kindOf({ type, name })), text));
}

/**
 * Shows the entries whose names contain a text, which the user can change.
 * @param {string} directory
 * @param {string} title
 * @param {string} firstText
 */
export async function showSearch(directory, title, firstText) {
  let abort = new AbortController();
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let timer;
  await showDialog(t("searchIn", { name: title }), "dialog search", (/** @type {() => void} */ close) => {
    const list = element("ul", { class: "chooser-list" });
    const status = element("p", { class: "soft", role: "status" });
    const search = async () => {
      abort.abort();
      abort = new AbortController();
      const [{ signal }, text] = [abort, field.value.trim()];
      list.replaceChildren();
      status.textContent = text ? t("loading") : "";
      if (!text) return;
      const options = { path: directory, match: patternOf(text), recursive: true, cursor: undefined };
      try {
        do {
          const page = await listPage({ ...options, limit: SHOWN_MAX_COUNT - list.childElementCount }, signal);
          if (signal.aborted) return;
          for (const entry of page.items) list.append(rowOf(entry, close));
          options.cursor = page.cursor;
        } while (options.cursor && list.childElementCount < SHOWN_MAX_COUNT);
        const count = list.childElementCount;
        if (count === 0) status.textContent = t("nothingFound", { text });
        else status.textContent = t(options.cursor ? "firstFound" : "itemsFound", { count });
      } catch (error) {
        if (!signal.aborted) status.textContent = reasonOf(error);
      }
    };
    const field = element("input", {
      type: "search",
      value: firstText,
      "aria-label": t("name"),
      autocomplete: "off",
      autofocus: true,
      spellcheck: "false",
      oninput: () => {
        clearTimeout(timer);
        timer = setTimeout(search, TYPING_PAUSE_MS);
      },
    });
    search();
    return [element("label", { class: "filter" }, icon("search"), field), status, list];
  });
  clearTimeout(timer);
  abort.abort();
}
