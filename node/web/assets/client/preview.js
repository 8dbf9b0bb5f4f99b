// Shows a file above the list. Its content is not trusted: pictures and media cannot run scripts, text becomes a text
// node, and PDF files open in the viewer of the browser, which keeps them apart from the page.

import { button, element, iconButton } from "/web/dom.js";
import { request } from "/web/api.js";
import { reasonOf } from "/web/errors.js";
import { urlOf } from "./file_requests.js";
import { extensionOf, formatFullTime, formatSize, kindOf, visibleName } from "/web/format.js";
import { entryIcon } from "/web/icons.js";
import { join } from "/web/paths.js";
import { t } from "/web/texts.js";

const TEXT_MAX_BYTES = 512 * 1024;
const PDF_MAX_BYTES = 200 * 1024 * 1024;
/** Pictures that browsers show. */
const PICTURES = new Set("avif bmp gif ico jfif jpeg jpg png svg webp".split(" "));
const TEXTS = new Set("asc conf csv ini log md nfo srt tex tsv txt".split(" "));

export class Preview {
  #abort = new AbortController();
  #objectUrl = null;

  /** `hooks` are `closed()`, `step(direction)` to the next file, and `download(entry)`. */
  constructor(hooks) {
    this.hooks = hooks;
  }

  get isOpen() {
    return Boolean(this.dialog);
  }

  show(directory, entry) {
    if (!this.dialog) this.#build();
    this.entry = entry;
    this.#reset();
    this.name.textContent = visibleName(entry.name);
    this.facts.textContent = `${formatSize(entry.size)} · ${formatFullTime(entry.modifiedAt)}`;
    this.stage.replaceChildren(element("div", { class: "spinner", role: "img", "aria-label": t("loading") }));
    const { signal } = this.#abort;
    this.#load(join(directory, entry.name), entry, signal).then(
      (node) => !signal.aborted && this.stage.replaceChildren(node),
      (error) => !signal.aborted && this.stage.replaceChildren(this.#nothing(reasonOf(error))),
    );
  }

  #build() {
    const { hooks } = this;
    this.name = element("h2", { id: "preview-name" });
    this.facts = element("p", {});
    this.stage = element("div", { class: "stage" });
    this.dialog = element(
      "dialog",
      { class: "preview", "aria-labelledby": "preview-name" },
      element(
        "header",
        {},
        iconButton("close", t("close"), () => this.dialog.close(), { autofocus: true }),
        element("div", {}, this.name, this.facts),
        button("download", t("download"), () => hooks.download(this.entry)),
      ),
      iconButton("left", t("previousFile"), () => hooks.step(-1), { class: "icon-button step previous" }),
      this.stage,
      iconButton("right", t("nextFile"), () => hooks.step(1), { class: "icon-button step next" }),
    );
    this.dialog.addEventListener("keydown", (event) => {
      const isMedia = event.target.closest("video, audio, pre");
      if (event.key === "ArrowLeft" && !isMedia) hooks.step(-1);
      else if (event.key === "ArrowRight" && !isMedia) hooks.step(1);
      event.stopPropagation();
    });
    this.dialog.addEventListener("click", (event) => {
      if (event.target === this.stage) this.dialog.close();
    });
    this.dialog.addEventListener("close", () => {
      this.#reset();
      this.dialog.remove();
      this.dialog = null;
      hooks.closed();
    });
    document.body.append(this.dialog);
    this.dialog.showModal();
  }

  #reset() {
    this.#abort.abort();
    this.#abort = new AbortController();
    if (this.#objectUrl) URL.revokeObjectURL(this.#objectUrl);
    this.#objectUrl = null;
  }

  close() {
    this.dialog?.close();
  }

  /** Returns the node that shows a file. */
  async #load(path, entry, signal) {
    const kind = kindOf(entry);
    const extension = extensionOf(entry.name);
    if (PICTURES.has(extension)) return this.#picture(await urlOf(path), entry);
    if (kind === "video" || kind === "audio") return this.#media(kind, await urlOf(path));
    if (kind === "pdf" && entry.size <= PDF_MAX_BYTES && navigator.pdfViewerEnabled !== false) {
      return this.#pdf(await urlOf(path), signal);
    }
    if (kind === "code" || TEXTS.has(extension)) return this.#text(await urlOf(path), entry, signal);
    return this.#nothing(t("noPreview"));
  }

  #nothing(text) {
    const { entry } = this;
    return element(
      "div",
      { class: "no-preview" },
      entryIcon(kindOf(entry)),
      element("p", {}, text),
      button("download", t("download"), () => this.hooks.download(entry), { class: "button main" }),
    );
  }

  #picture(url, entry) {
    return new Promise((resolve) => {
      const picture = element("img", { alt: visibleName(entry.name), src: url });
      picture.addEventListener("load", () => resolve(picture));
      picture.addEventListener("error", () => resolve(this.#nothing(t("cannotShow"))));
    });
  }

  #media(kind, url) {
    const media = element(kind, { src: url, controls: true, autoplay: true, preload: "metadata" });
    media.addEventListener("error", () => media.replaceWith(this.#nothing(t("cannotShow"))));
    return media;
  }

  async #pdf(url, signal) {
    const content = await (await request("GET", url, { signal })).arrayBuffer();
    // The server forbids its PDF files to run in a frame. As a blob of this type, only the viewer opens the file.
    this.#objectUrl = URL.createObjectURL(new Blob([content], { type: "application/pdf" }));
    return element("iframe", { src: `${this.#objectUrl}#navpanes=0`, title: visibleName(this.entry.name) });
  }

  async #text(url, entry, signal) {
    const isLong = entry.size > TEXT_MAX_BYTES;
    const headers = isLong ? { Range: `bytes=0-${TEXT_MAX_BYTES - 1}` } : {};
    const text = await (await request("GET", url, { headers, signal })).text();
    const content = element("pre", { tabindex: 0, "aria-label": visibleName(entry.name) }, text);
    if (isLong) content.append("\n\n", element("em", {}, t("textIsLonger", { size: formatSize(TEXT_MAX_BYTES) })));
    return content;
  }
}
