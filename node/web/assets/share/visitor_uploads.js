// Place to drop files, their progress, and thanks.

import { announce, button, element, oncePerFrame } from "/web/dom.js";
import { readDrop, readSelection } from "/web/dropped_files.js";
import { formatPercent, formatSize, kindOf, visibleName } from "/web/format.js";
import { entryIcon } from "/web/icons.js";
import { join } from "/web/paths.js";
import { t } from "/web/texts.js";
import { isEnd, sign } from "./visitor_cards.js";
import { UploadQueue } from "./visitor_queue.js";
import { asRequestError } from "./visitor_requests.js";

/** @typedef {import("./visitor_sending.js").Upload} Upload */

const ROWS_MAX_COUNT = 100;
/** Characters at the end of a name that are always shown. */
const NAME_END_COUNT = 12;

export class UploadZone {
  #sign = element("span");
  #title = element("h2", {});
  #text = element("p", { class: "soft" });
  #bar = element("progress", { max: 1, "aria-label": t("progress") });
  #rows = element("ul", { class: "transfers", tabindex: 0 });
  #retry = button(null, t("tryAgain"), () => this.#sendAgain());
  #choices = element("div", { class: "choices" });
  /** A name that the visitor enters becomes the folder of the files. */
  #sender = element("input", { type: "text", id: "sender", autocomplete: "name", maxlength: 60 });
  /**
   * What has arrived since the page was opened, the latest first.
   * @type {Upload[]}
   */
  #receipt = [];
  #head;
  #files;
  #queue;

  /**
   * @param {import("./visitor_link.js").LinkHead} head
   * @param {import("./visitor_files.js").SharedFiles | null} files List whose open folder gets the uploads.
   */
  constructor(head, files) {
    this.#head = head;
    this.#files = files;
    const changed = oncePerFrame(() => this.#showProgress());
    this.#queue = new UploadQueue(head, { changed, finished: () => this.#finish() });
    // Phones have no folders to choose, and nothing to drop.
    const hasMouse = matchMedia("(pointer: fine)").matches;
    const hasFolders = "webkitdirectory" in HTMLInputElement.prototype && hasMouse;
    this.#choices.append(...this.#chooser(t("chooseFiles"), files ? "button" : "button main", false));
    if (hasFolders) this.#choices.append(...this.#chooser(t("chooseFolder"), "button", true));
    this.#choices.append(this.#retry);
    const parts = [this.#sign, element("div", { class: "words" }, this.#title, this.#text), this.#choices];
    const sender = element(
      "div",
      { class: "visitor-name" },
      element("label", { for: "sender" }, t("senderName")),
      this.#sender,
    );
    // A visitor who sees the folders can choose one.
    if (!files) parts.splice(2, 0, sender);
    this.root = element("div", { class: `upload ${files ? "beside" : "alone"}` }, parts, this.#bar, this.#rows);
    addEventListener("dragover", (event) => this.#drag(event, true));
    addEventListener("dragleave", (event) => this.#drag(event, event.relatedTarget !== null));
    addEventListener("drop", (event) => {
      this.#drag(event, false);
      const folder = this.#folder;
      readDrop(event.dataTransfer).then(
        (found) => this.#add(folder, found),
        () => head.warn(t("dropFailed")),
      );
    });
    addEventListener("beforeunload", (event) => {
      if (this.#queue.isBusy) event.preventDefault();
    });
    const invitation = t(hasMouse ? "drop" : "fromDevice");
    this.#show("upload", files ? t("send") : invitation, files ? invitation : "", []);
  }

  get #folder() {
    const name = this.#sender.value.replace(/[/\\\p{Cc}]/gu, " ").replace(/^[\s.]+|[\s.]+$/g, "");
    return this.#files?.folder ?? `/${name}`;
  }

  /**
   * @param {DragEvent} event
   * @param {boolean} isOver
   */
  #drag(event, isOver) {
    event.preventDefault();
    this.root.classList.toggle("over", isOver);
  }

  /**
   * @param {string} text
   * @param {string} className
   * @param {boolean} isForFolder
   */
  #chooser(text, className, isForFolder) {
    const input = element("input", { type: "file", multiple: true, hidden: true, webkitdirectory: isForFolder });
    input.addEventListener("change", () => this.#add(this.#folder, readSelection(input)));
    return [button(null, text, () => input.click(), { class: className }), input];
  }

  /**
   * @param {string} folder
   * @param {{files: {file: File, path: string}[], emptyFolders: string[]}} selection
   */
  #add(folder, { files, emptyFolders }) {
    const all = [...files, ...emptyFolders.map((path) => ({ file: null, path }))];
    if (all.length > 0) this.#queue.add(all.map(({ file, path }) => ({ file, path: join(folder, path).slice(1) })));
  }

  #sendAgain() {
    this.#choices.firstChild.focus();
    this.#queue.add(this.#inState("failed").map(({ file, path }) => ({ file, path })));
  }

  /** @param {Upload["state"]} wanted */
  #inState(wanted) {
    return this.#queue.uploads.filter(({ state }) => state === wanted);
  }

  /**
   * @param {string} iconName
   * @param {string} title
   * @param {string} text
   * @param {Upload[]} uploads
   */
  #show(iconName, title, text, uploads) {
    this.#sign.replaceChildren(sign(iconName));
    this.#title.textContent = title;
    this.#text.textContent = text;
    this.#bar.hidden = !this.#queue.isBusy;
    this.#retry.hidden = iconName !== "warning";
    const rows = uploads.slice(0, ROWS_MAX_COUNT).map(rowOf);
    const count = uploads.length - rows.length;
    if (count > 0) rows.push(element("li", {}, element("span"), element("span", {}, t("others", { count }))));
    this.#rows.replaceChildren(...rows);
    this.#rows.hidden = rows.length === 0;
  }

  #showProgress() {
    const { uploads, isBusy, isWaiting } = this.#queue;
    if (!isBusy) return;
    const sent = uploads.filter(({ state }) => state !== "failed");
    const totalBytes = sent.reduce((sum, { size }) => sum + size, 0);
    const sentBytes = sent.reduce((sum, upload) => sum + upload.sentBytes, 0);
    const text = isWaiting ? t("waiting") : `${formatPercent(sentBytes, totalBytes)} · ${t("keepOpen")}`;
    this.#bar.value = totalBytes === 0 ? 0 : sentBytes / totalBytes;
    this.#show("upload", t("sending", { count: sent.length }), text, this.#inState("waiting"));
  }

  async #finish() {
    const [now, failed] = [this.#inState("done"), this.#inState("failed")];
    const done = (this.#receipt = [...new Set([...now, ...this.#receipt])]);
    const count = done.filter(({ file }) => file).length;
    const arrived = [
      count > 0 && t("arrived", { count }),
      done.length > count && t("foldersArrived", { count: done.length - count }),
    ];
    const title = failed.length > 0 ? t("notSent", { count: failed.length }) : t("thanks");
    const text = arrived.filter(Boolean).join(" ");
    this.#show(failed.length > 0 ? "warning" : "check", title, text, failed.length > 0 || this.#files ? failed : done);
    announce(`${title} ${text}`);
    const failure = await this.#head.refresh().then(() => null, asRequestError);
    // The last upload that a link allows ends it. The visitor keeps the thanks.
    if (failure && isEnd(failure)) this.#head.change({ uploadsLeft: null, bytesLeft: null, expiresAt: undefined });
    else if (now.length > 0) this.#files?.load();
    const { uploadsLeft, bytesLeft } = this.#head.facts;
    if (this.#queue.isBusy || !((failure && isEnd(failure)) || uploadsLeft === 0 || bytesLeft === 0)) return;
    this.#text.textContent = `${text} ${t("closed")}`;
    this.#choices.hidden = true;
  }
}

/** @param {Upload} upload */
function rowOf({ file, path, size, sentBytes, reason, state: progress }) {
  const state = reason ?? (sentBytes > 0 && progress !== "done" ? formatPercent(sentBytes, size) : formatSize(size));
  const picture = entryIcon(kindOf({ type: file ? "file" : "directory", name: path }));
  // Names often differ only at their end, so a long one loses its middle.
  const letters = [...visibleName(path)];
  const parts = [letters.slice(0, -NAME_END_COUNT), letters.slice(-NAME_END_COUNT)];
  const name = element("span", { class: "path" }, parts.map((part) => element("span", {}, part.join(""))));
  return element("li", { class: reason && "failed" }, picture, name, element("span", { class: "soft" }, state));
}
