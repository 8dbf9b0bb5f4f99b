// Page of a share link: lists and downloads files, takes files, or asks for the password first.

import { announce, button, element, oncePerFrame } from "/web/dom.js";
import { readDrop, readSelection } from "/web/dropped_files.js";
import { formatPercent, formatSize, formatTime, kindOf, visibleName } from "/web/format.js";
import { entryIcon, icon } from "/web/icons.js";
import { addTexts, language, t } from "/web/texts.js";

addTexts({
  title: ["Shared files", "Geteilte Dateien"],
  expires: ["Available until {time}", "Verfügbar bis {time}"],
  downloadAll: ["Download all", "Alles herunterladen"],
  downloadName: ["Download {name}", "{name} herunterladen"],
  openFolder: ["Open folder {name}", "Ordner {name} öffnen"],
  empty: ["Nothing is here yet.", "Hier ist noch nichts."],
  locked: ["This link has a password", "Dieser Link hat ein Passwort"],
  lockedText: [
    "You have got it from the person who shared the files.",
    "Sie haben es von der Person, die die Dateien teilt.",
  ],
  wrongPassword: ["This password is not right.", "Dieses Passwort stimmt nicht."],
  tooManyTries: [
    "Too many attempts. Try again in {count} s.",
    "Zu viele Versuche. Versuchen Sie es in {count} s noch einmal.",
  ],
  gone: ["This link does not work any more", "Dieser Link funktioniert nicht mehr"],
  goneText: [
    "Ask the person who sent it for a new one.",
    "Fragen Sie die Person, die ihn geschickt hat, nach einem neuen.",
  ],
  failed: ["This page cannot be loaded", "Diese Seite lässt sich nicht laden"],
  failedText: ["The server cannot be reached, or is busy.", "Der Server ist nicht erreichbar oder beschäftigt."],
  tryAgain: ["Try again", "Erneut versuchen"],
  send: ["Send files", "Dateien senden"],
  drop: ["Drop files or folders here", "Ziehen Sie Dateien oder Ordner hierher"],
  chooseFiles: ["Choose files", "Dateien auswählen"],
  chooseFolder: ["Choose a folder", "Ordner auswählen"],
  sending: [
    "Sending {count} file|Sending {count} files",
    "{count} Datei wird gesendet|{count} Dateien werden gesendet",
  ],
  keepOpen: ["Keep this page open.", "Lassen Sie diese Seite geöffnet."],
  waiting: ["No connection. The upload continues by itself.", "Keine Verbindung. Das Senden geht von selbst weiter."],
  progress: ["Progress", "Fortschritt"],
  others: ["and {count} more", "und {count} weitere"],
  thanks: ["Thank you!", "Vielen Dank!"],
  arrived: [
    "{count} file has arrived.|{count} files have arrived.",
    "{count} Datei ist angekommen.|{count} Dateien sind angekommen.",
  ],
  sendMore: ["Send more", "Weitere senden"],
  notSent: [
    "{count} file was not sent|{count} files were not sent",
    "{count} Datei wurde nicht gesendet|{count} Dateien wurden nicht gesendet",
  ],
  tooLarge: ["The link does not take so much.", "Der Link nimmt nicht so viel an."],
  closed: ["The link takes no more files.", "Der Link nimmt keine Dateien mehr an."],
  noSpace: ["The server has no space left.", "Der Server hat keinen Platz mehr."],
  refused: ["The server has refused the file.", "Der Server hat die Datei abgelehnt."],
});

const LINK = location.pathname.replace(/\/+$/, "");
// Without this type, browsers would ask for a password themselves.
const JSON_TYPE = { Accept: "application/json" };
const TUS = { ...JSON_TYPE, "Tus-Resumable": "1.0.0" };
const LARGE_BYTES = 8 * 1024 * 1024;
/** Small files of one request, which starts from zero after a failure. */
const BATCH_MAX_COUNT = 100;
const BATCH_MAX_BYTES = 8 * 1024 * 1024;
const REQUESTS_MAX_COUNT = 3;
const ROWS_MAX_COUNT = 100;
const STALLED_MS = 60_000;
const RETRY_MIN_MS = 1000;
const RETRY_MAX_MS = 30_000;
/** After these, the same request may succeed. 0 means that no response arrived. */
const TEMPORARY = new Set([0, 408, 409, 423, 429, 500, 502, 503, 504]);

/** Refusal or failure of a request. */
class RequestError extends Error {
  constructor(status, retryAfterS = 0) {
    super(`status ${status}`);
    Object.assign(this, { status, retryAfterS });
  }
}

async function request(method, url, { headers = {}, body } = {}) {
  const options = { method, body, headers: { ...JSON_TYPE, ...headers } };
  const response = await fetch(url, options).catch(() => null);
  if (!response) throw new RequestError(0);
  if (!response.ok) throw new RequestError(response.status, Number(response.headers.get("Retry-After")) || 0);
  return response;
}

const app = document.getElementById("app");

/** Shows a card as the only content, and moves the focus to its heading for screen readers. */
function show(...content) {
  app.replaceChildren(...content.filter(Boolean));
  const heading = app.querySelector("h1");
  document.title = heading.textContent;
  heading.tabIndex = -1;
  heading.focus({ preventScroll: true });
}

function message(iconName, title, text, ...more) {
  const sign = element("span", { class: `sign ${iconName}` }, icon(iconName));
  return element("section", { class: "card message" }, sign, element("h1", {}, title), element("p", {}, text), ...more);
}

function showFailure(error) {
  if (error.status === 404 || error.status === 410) return show(message("warning", t("gone"), t("goneText")));
  const again = button(null, t("tryAgain"), start, { class: "button main" });
  show(message("offline", t("failed"), t("failedText"), again));
}

async function start() {
  try {
    const facts = await (await request("GET", `${LINK}/info`)).json();
    if (facts.needsPassword) return showPassword();
    const isUploadOnly = facts.access === "upload";
    const files = isUploadOnly ? null : new FileList(facts);
    const uploads = facts.access === "read" ? null : new Uploads(isUploadOnly ? "h1" : "h2", () => files?.load());
    await files?.load();
    show(files?.root, uploads?.root);
  } catch (error) {
    if (!(error instanceof RequestError)) throw error;
    showFailure(error);
  }
}

function showPassword() {
  const error = element("p", { class: "field-error", id: "password-error", role: "alert" });
  const input = element("input", {
    id: "password",
    type: "password",
    autocomplete: "current-password",
    required: true,
    "aria-describedby": "password-error",
  });
  const unlock = async (event) => {
    event.preventDefault();
    error.replaceChildren();
    const headers = { "Content-Type": "application/json" };
    try {
      await request("POST", `${LINK}/password`, { headers, body: JSON.stringify({ password: input.value }) });
      await start();
    } catch (failure) {
      const reasons = { 401: t("wrongPassword"), 403: t("loginNeedsTls") };
      reasons[429] = t("tooManyTries", { count: failure.retryAfterS });
      error.replaceChildren(reasons[failure.status] ?? t("failedText"));
      input.select();
    }
  };
  const label = element("label", { for: "password" }, t("password"));
  const submit = element("button", { class: "button main" }, t("open"));
  const form = element("form", { onsubmit: unlock }, label, input, error, submit);
  show(message("eye", t("locked"), t("lockedText"), form));
  input.focus();
}

/** Shared files. The fragment of the URL has the path of the open folder, so that the browser can go back. */
class FileList {
  constructor({ name, expiresAt }) {
    this.shared = name;
    this.name = name ? visibleName(name) : t("title");
    this.trail = element("nav", { "aria-label": t("path") });
    this.rows = element("ul", { class: "entries" });
    this.downloadAll = element("a", { class: "button main", download: "" }, icon("download"), element("span"));
    this.until = expiresAt && t("expires", { time: formatTime(expiresAt) });
    this.details = element("p", { class: "soft" });
    const title = element("div", {}, element("h1", {}, this.name), this.details);
    const header = element("header", {}, title, this.downloadAll);
    this.root = element("section", { class: "card files" }, header, this.trail, this.rows);
    addEventListener("hashchange", () => this.load().catch(showFailure));
  }

  get path() {
    return decodeURIComponent(location.hash.slice(1)) || "/";
  }

  async load() {
    const path = this.path;
    const page = await this.#read(path);
    if (path !== this.path) return;
    this.#showTrail(path);
    this.rows.replaceChildren();
    this.#add(path, page);
    // The heading of a single file has all that its row would show.
    const [first] = page.items;
    const isOneFile = path === "/" && page.total === 1 && first.type === "file" && first.name === this.shared;
    this.rows.hidden = isOneFile;
    this.details.textContent = [isOneFile && formatSize(first.size), this.until].filter(Boolean).join(" · ");
    this.downloadAll.href = path === "/" ? `${LINK}/files` : filesUrl(path);
    this.downloadAll.lastChild.textContent = t(isOneFile ? "download" : "downloadAll");
    this.downloadAll.hidden = page.total === 0;
  }

  async #read(path, cursor) {
    const query = new URLSearchParams({ path, ...(cursor && { cursor }) });
    return (await request("GET", `${LINK}/entries?${query}`)).json();
  }

  #showTrail(path) {
    const names = path.split("/").filter(Boolean);
    const links = names.map((name, index) => {
      const target = `#/${names.slice(0, index + 1).map(encodeURIComponent).join("/")}`;
      const current = index === names.length - 1 && "page";
      return [icon("right"), element("a", { href: target, "aria-current": current }, visibleName(name))];
    });
    this.trail.replaceChildren(element("a", { href: "#/" }, this.name), ...links.flat());
    this.trail.hidden = names.length === 0;
  }

  #add(path, { items, cursor }) {
    for (const entry of items) this.rows.append(this.#rowOf(path, entry));
    if (this.rows.childElementCount === 0) this.rows.append(element("li", { class: "soft none" }, t("empty")));
    if (!cursor) return;
    const more = button(null, t("showMore"), async () => {
      more.disabled = true;
      try {
        const page = await this.#read(path, cursor);
        more.parentElement.remove();
        this.#add(path, page);
      } catch {
        more.disabled = false;
      }
    });
    this.rows.append(element("li", { class: "none" }, more));
  }

  #rowOf(path, { name, type, size, modifiedAt }) {
    const below = `${path === "/" ? "" : path}/${name}`;
    const shown = visibleName(name);
    const isDirectory = type === "directory";
    const facts = isDirectory ? formatTime(modifiedAt) : `${formatSize(size)} · ${formatTime(modifiedAt)}`;
    const fragment = below.split("/").map(encodeURIComponent).join("/");
    const link = isDirectory
      ? { href: `#${fragment}`, title: t("openFolder", { name: shown }) }
      : { href: filesUrl(below), download: name, title: t("downloadName", { name: shown }) };
    return element(
      "li",
      {},
      element(
        "a",
        link,
        entryIcon(kindOf({ type, name })),
        element("span", { class: "name" }, shown),
        element("span", { class: "soft" }, facts),
        icon(isDirectory ? "right" : "download"),
      ),
    );
  }
}

function filesUrl(path) {
  return `${LINK}/files?${new URLSearchParams({ path })}`;
}

/** Place to drop files, their progress, and thanks. `stored` is called when files have arrived. */
class Uploads {
  /** `{file, path, sentBytes, state, reason}`; a state is "waiting", "done" or "failed". */
  #files = [];
  /** Lists of files that are sent together. */
  #jobs = [];
  #running = 0;
  #isWaiting = false;

  constructor(heading, stored) {
    this.heading = heading;
    this.stored = stored;
    this.root = element("section", { class: "card upload" });
    this.refresh = oncePerFrame(() => this.#showProgress());
    addEventListener("dragover", (event) => this.#drag(event, true));
    addEventListener("dragleave", (event) => this.#drag(event, event.relatedTarget !== null));
    addEventListener("drop", async (event) => {
      this.#drag(event, false);
      this.#add(await readDrop(event.dataTransfer));
    });
    addEventListener("beforeunload", (event) => {
      if (this.#running > 0) event.preventDefault();
    });
    this.#showStart();
  }

  #drag(event, isOver) {
    event.preventDefault();
    this.root.classList.toggle("over", isOver);
  }

  #chooser(text, attributes, className) {
    const input = element("input", { type: "file", multiple: true, hidden: true, ...attributes });
    input.addEventListener("change", () => this.#add(readSelection(input)));
    return [button(null, text, () => input.click(), { class: className }), input];
  }

  #choosers(mainClass = "button") {
    // Phones have no folders to choose.
    const hasFolders = "webkitdirectory" in HTMLInputElement.prototype && matchMedia("(pointer: fine)").matches;
    return element(
      "div",
      { class: "choices" },
      this.#chooser(t("chooseFiles"), {}, mainClass),
      hasFolders && this.#chooser(t("chooseFolder"), { webkitdirectory: true }, "button"),
    );
  }

  #showStart() {
    const sign = element("span", { class: "sign" }, icon("upload"));
    const title = element(this.heading, {}, t("send"));
    const text = element("p", { class: "soft" }, t("drop"));
    this.root.replaceChildren(sign, title, text, this.#choosers("button main"));
  }

  #add({ files }) {
    if (files.length === 0) return;
    if (this.#running === 0) this.#files = this.#files.filter(({ state }) => state === "failed");
    const added = files.map(({ file, path }) => ({ file, path, sentBytes: 0, state: "waiting" }));
    this.#files.push(...added);
    this.#queue(added);
  }

  #queue(files) {
    let [batch, bytes] = [[], 0];
    for (const one of files) {
      const { size } = one.file;
      if (size >= LARGE_BYTES) {
        this.#jobs.push([one]);
        continue;
      }
      if (batch.length === BATCH_MAX_COUNT || bytes + size > BATCH_MAX_BYTES) [batch, bytes] = [[], 0];
      if (batch.length === 0) this.#jobs.push(batch);
      batch.push(one);
      bytes += size;
    }
    while (this.#running < REQUESTS_MAX_COUNT && this.#jobs.length > 0) this.#run();
    this.refresh();
  }

  /** Sends one job after the other until none is left. */
  async #run() {
    this.#running += 1;
    for (let job = this.#jobs.shift(); job; job = this.#jobs.shift()) await this.#send(job);
    this.#running -= 1;
    if (this.#running > 0) return;
    this.#showEnd();
    this.stored()?.catch?.(() => {});
  }

  /** Sends files, and repeats that while the server cannot be reached. */
  async #send(job) {
    for (let pauseMs = RETRY_MIN_MS; ; pauseMs = Math.min(2 * pauseMs, RETRY_MAX_MS)) {
      try {
        const progress = () => {
          this.#isWaiting = false;
          this.refresh();
        };
        await (job[0].file.size >= LARGE_BYTES ? sendLarge(job[0], progress) : sendTogether(job, progress));
        for (const one of job) Object.assign(one, { state: "done", sentBytes: one.file.size });
        return this.refresh();
      } catch (error) {
        if (!TEMPORARY.has(error.status)) {
          for (const one of job) Object.assign(one, { state: "failed", reason: reasonOf(error) });
          return this.refresh();
        }
        this.#isWaiting = true;
        this.refresh();
        await waitForNetwork(Math.max(pauseMs, 1000 * error.retryAfterS));
      }
    }
  }

  #showProgress() {
    if (this.#running === 0) return;
    const left = this.#files.filter(({ state }) => state === "waiting");
    const sum = (values) => values.reduce((all, value) => all + value, 0);
    const total = sum(this.#files.map(({ file }) => file.size));
    const sent = sum(this.#files.map(({ sentBytes }) => sentBytes));
    if (!this.bar?.isConnected) {
      this.bar = element("progress", { max: 1, "aria-label": t("progress") });
      this.title = element(this.heading, {}, "");
      this.details = element("p", { class: "soft" });
      this.rows = element("ul", { class: "transfers" });
      this.root.replaceChildren(this.title, this.details, this.bar, this.rows, this.#choosers());
    }
    this.title.textContent = t("sending", { count: this.#files.length });
    this.details.textContent = this.#isWaiting ? t("waiting") : `${formatPercent(sent, total)} · ${t("keepOpen")}`;
    this.bar.value = total === 0 ? 0 : sent / total;
    this.#showRows(left);
  }

  #showRows(files) {
    const rows = files.slice(0, ROWS_MAX_COUNT).map(({ file, path, sentBytes, reason }) => {
      const size = sentBytes > 0 ? formatPercent(sentBytes, file.size) : formatSize(file.size);
      const name = element("span", { class: "name" }, visibleName(path));
      const state = element("span", { class: "soft" }, reason ?? size);
      return element("li", {}, entryIcon(kindOf({ name: path })), name, state);
    });
    const count = files.length - rows.length;
    const others = element("span", { class: "soft" }, t("others", { count }));
    if (count > 0) rows.push(element("li", {}, element("span"), others));
    this.rows.replaceChildren(...rows);
  }

  #showEnd() {
    const failed = this.#files.filter(({ state }) => state === "failed");
    const count = this.#files.length - failed.length;
    const arrived = t("arrived", { count });
    if (failed.length === 0) {
      const sign = element("span", { class: "sign check" }, icon("check"));
      const more = button(null, t("sendMore"), () => this.#showStart());
      this.root.replaceChildren(sign, element(this.heading, {}, t("thanks")), element("p", {}, arrived), more);
      return announce(`${t("thanks")} ${arrived}`);
    }
    const title = t("notSent", { count: failed.length });
    const retry = button(null, t("tryAgain"), () => {
      for (const one of failed) Object.assign(one, { state: "waiting", reason: undefined, sentBytes: 0 });
      this.#queue(failed);
    });
    this.rows = element("ul", { class: "transfers failed" });
    const sign = element("span", { class: "sign warning" }, icon("warning"));
    const text = element("p", {}, count > 0 ? arrived : "");
    this.root.replaceChildren(sign, element(this.heading, {}, title), text, this.rows, retry);
    this.#showRows(failed);
    announce(title);
  }
}

function reasonOf({ status }) {
  const reasons = { 404: "closed", 410: "closed", 413: "tooLarge", 507: "noSpace" };
  return t(reasons[status] ?? "refused");
}

/** Waits, but no longer than until the browser has a network again. */
function waitForNetwork(pauseMs) {
  return new Promise((resolve) => {
    const timer = setTimeout(done, pauseMs);
    function done() {
      clearTimeout(timer);
      removeEventListener("online", done);
      resolve();
    }
    addEventListener("online", done);
  });
}

/** Sends a body and reports its progress, which `fetch` cannot. */
function sendBody(method, url, headers, body, progress) {
  return new Promise((resolve, reject) => {
    const sending = new XMLHttpRequest();
    let timer;
    const expectProgress = () => {
      clearTimeout(timer);
      timer = setTimeout(() => sending.abort(), STALLED_MS);
    };
    const fail = () => reject(new RequestError(0));
    sending.upload.onprogress = ({ loaded, total }) => {
      expectProgress();
      progress(loaded, total);
    };
    sending.onload = () => {
      const { status } = sending;
      if (status >= 200 && status < 300) resolve();
      else reject(new RequestError(status, Number(sending.getResponseHeader("Retry-After")) || 0));
    };
    Object.assign(sending, { onerror: fail, onabort: fail, onloadend: () => clearTimeout(timer) });
    sending.open(method, url);
    for (const [name, value] of Object.entries(headers)) sending.setRequestHeader(name, value);
    expectProgress();
    sending.send(body);
  });
}

/** Sends small files, which appear together. */
async function sendTogether(files, progress) {
  const form = new FormData();
  for (const { file, path } of files) form.append("file", file, path);
  await sendBody("POST", LINK, JSON_TYPE, form, (loaded, total) => {
    for (const one of files) one.sentBytes = Math.floor((one.file.size * loaded) / total);
    progress();
  });
}

/** Sends a large file by tus, from its last stored byte on, also after the page was reloaded. */
async function sendLarge(one, progress) {
  const { file, path } = one;
  const key = `upload ${JSON.stringify([LINK, path, file.size, file.lastModified])}`;
  let offset = 0;
  if (sessionStorage.getItem(key)) {
    try {
      const response = await request("HEAD", sessionStorage.getItem(key), { headers: TUS });
      offset = Number(response.headers.get("Upload-Offset"));
    } catch (error) {
      if (TEMPORARY.has(error.status)) throw error;
      sessionStorage.removeItem(key);
    }
  }
  if (!sessionStorage.getItem(key)) {
    const name = btoa(String.fromCharCode(...new TextEncoder().encode(path)));
    const headers = { ...TUS, "Upload-Length": file.size, "Upload-Metadata": `filename ${name}` };
    const response = await request("POST", LINK, { headers });
    sessionStorage.setItem(key, new URL(response.headers.get("Location"), location.href).pathname);
  }
  if (offset < file.size) {
    const headers = { ...TUS, "Upload-Offset": offset, "Content-Type": "application/offset+octet-stream" };
    await sendBody("PATCH", sessionStorage.getItem(key), headers, file.slice(offset), (loaded) => {
      one.sentBytes = offset + loaded;
      progress();
    });
  }
  sessionStorage.removeItem(key);
}

document.documentElement.lang = language;
start();
