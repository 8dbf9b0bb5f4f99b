// Uploads of this page: which file is sent next, and what happens when that fails.
//
// A transfer is "waiting", "running", "paused", "failed", "done", or "interrupted": then the page was reloaded, and the
// user must select the file again.

import { can, connection, session, setOffline } from "/web/api.js";
import { isReadable } from "/web/dropped_files.js";
import { reasonOf } from "/web/errors.js";
import { findTaken } from "./file_requests.js";
import { cancelUpload, sendLarge, sendTogether } from "./upload_requests.js";
import { readJobs, removeJob, removeTransfer, saveJob, saveTransfers } from "./upload_store.js";
import { t } from "/web/texts.js";

const REQUESTS_MAX_COUNT = 3;
/** Small files get on while large ones take their time. */
const LARGE_MAX_COUNT = 2;
const LARGE_BYTES = 8 * 1024 * 1024;
/** Small files of one request. It should take only some seconds, since it starts from zero after a failure. */
const BATCH_MAX_COUNT = 100;
const BATCH_MAX_BYTES = 8 * 1024 * 1024;
const RETRY_MIN_MS = 1000;
const RETRY_MAX_MS = 30_000;
const CONFLICTS_MAX = 2;
/** After these, the same request may succeed. */
const TEMPORARY = new Set([0, 401, 408, 423, 429, 500, 502, 503, 504]);

export const isLarge = ({ size }) => size >= LARGE_BYTES;

const sourceOf = ({ source, size, modifiedAt }) => JSON.stringify([source, size, modifiedAt]);
const targetOf = ({ directory, name }) => `${directory}/${name}`;

/** Returns why a file was refused. An account that cannot list files learns only here that a name is taken. */
function failureOf(error, { size }) {
  return error.status === 409 && !can("file.list") ? t("reasonSentBefore") : reasonOf(error, size);
}

/** Returns the file that has the name of a refused new one, if there is one. */
async function rivalOf(error, { isNew, directory, name }) {
  if (!isNew || (error.status !== 409 && error.status !== 412)) return undefined;
  const entry = (await findTaken(directory, [name]).catch(() => null))?.get(name);
  return entry?.type === "file" ? entry : undefined;
}

/** Sends `change` when a transfer has another state, and `stored` after files were stored. */
class UploadQueue extends EventTarget {
  transfers = [];
  jobs = new Map();
  /** Waiting files in their order. Some have been paused or cancelled since. */
  #small = [];
  #large = [];
  /** Requests that are running: `{transfers, abort}`. */
  #running = new Set();
  #retryMs = RETRY_MIN_MS;
  #retryTimer = 0;

  constructor() {
    super();
    connection.addEventListener("online", () => this.retryNow());
    addEventListener("online", () => this.retryNow());
  }

  #changed(type = "change") {
    this.dispatchEvent(new Event(type));
  }

  /** True while the queue waits because the server cannot be reached or is busy. */
  get isWaiting() {
    return this.#retryTimer !== 0;
  }

  /** Reads what was unfinished when the page was left. */
  async restore() {
    const { id } = session.me;
    const jobs = await readJobs(id);
    if (id !== session.me?.id) return;
    for (const { job, files } of jobs) {
      if (this.jobs.has(job.id)) continue;
      this.jobs.set(job.id, job);
      for (const { isStored, ...record } of files) {
        this.transfers.push({ ...record, job, state: isStored ? "done" : "interrupted" });
      }
    }
    this.#changed();
  }

  /** Continues a job with its files, which the user has selected again. Returns false if none belongs to it. */
  resumeJob(job, files) {
    const known = new Map(this.transfers.filter((one) => one.job === job).map((one) => [sourceOf(one), one]));
    let isFound = false;
    for (const { file, path } of files) {
      const transfer = known.get(sourceOf({ source: path, size: file.size, modifiedAt: file.lastModified }));
      isFound ||= Boolean(transfer);
      if (transfer?.state === "interrupted") this.#enqueue(Object.assign(transfer, { file }));
    }
    this.#pump();
    return isFound;
  }

  /** Continues interrupted uploads of the same files to the same paths. Returns the other files. */
  #adopt(files) {
    const interrupted = this.transfers.filter(({ state }) => state === "interrupted");
    const known = new Map(interrupted.map((one) => [targetOf(one) + sourceOf(one), one]));
    return files.filter(({ file, path, ...target }) => {
      const source = sourceOf({ source: path, size: file.size, modifiedAt: file.lastModified });
      const transfer = known.get(targetOf(target) + source);
      // The server keeps the condition with which an upload has begun.
      if (transfer?.isNew && !target.isNew) Object.assign(transfer, { isNew: false, url: null });
      if (transfer) this.#enqueue(Object.assign(transfer, { file }));
      return !transfer;
    });
  }

  /** Uploads files `{file, path, directory, name, isNew, isReplacing}`, which the user has selected at once. */
  async add(directory, label, selected) {
    const files = this.#adopt(selected);
    if (files.length === 0) return this.#pump();
    // An earlier upload could finish later, and overwrite the file that was to replace it.
    const replaced = new Set(files.filter(({ isReplacing }) => isReplacing).map(targetOf));
    this.cancel(this.transfers.filter((one) => replaced.has(targetOf(one))));
    // A file that is sent again counts once.
    const targets = new Set(files.map(targetOf));
    this.transfers = this.transfers.filter((one) => one.state !== "done" || !targets.has(targetOf(one)));
    if (this.#isFinished()) this.clear();
    const isFolder = files.some(({ path }) => path.includes("/"));
    const createdAt = Date.now();
    const job = { id: crypto.randomUUID?.() ?? `${createdAt}.${Math.random()}`, owner: session.me.id, createdAt };
    Object.assign(job, { directory, label, isFolder });
    this.jobs.set(job.id, job);
    const added = files.map(({ file, path, directory: target, name, isNew }, index) => ({
      id: `${job.id}/${index}`,
      job,
      file,
      source: path,
      directory: target,
      name,
      isNew,
      size: file.size,
      modifiedAt: file.lastModified,
      sentBytes: 0,
    }));
    for (const transfer of added) {
      this.transfers.push(transfer);
      this.#enqueue(transfer);
    }
    this.#changed();
    await saveJob(job, added);
    this.#pump();
  }

  #enqueue(transfer, isFirst = false) {
    Object.assign(transfer, { state: "waiting", error: null });
    const queue = isLarge(transfer) ? this.#large : this.#small;
    if (isFirst) queue.unshift(transfer);
    else queue.push(transfer);
  }

  #next(queue) {
    while (queue.length > 0 && queue[0].state !== "waiting") queue.shift();
    return queue[0];
  }

  /** Takes the small files of the next request. */
  #takeBatch() {
    const batch = [];
    let [bytes, limit] = [0, BATCH_MAX_COUNT];
    for (let next = this.#next(this.#small); next; next = this.#next(this.#small)) {
      limit = Math.min(limit, next.batchLimit ?? BATCH_MAX_COUNT);
      if (batch.length >= limit || (batch.length > 0 && bytes + next.size > BATCH_MAX_BYTES)) break;
      bytes += next.size;
      next.state = "running";
      batch.push(this.#small.shift());
    }
    return batch;
  }

  /** Starts requests until enough are running. */
  #pump() {
    while (!this.isWaiting && this.#running.size < REQUESTS_MAX_COUNT) {
      const largeCount = [...this.#running].filter(({ transfers }) => isLarge(transfers[0])).length;
      const large = largeCount < LARGE_MAX_COUNT && this.#next(this.#large);
      if (large) this.#large.shift();
      const transfers = large ? [large] : this.#takeBatch();
      if (transfers.length === 0) break;
      this.#send(transfers);
    }
    this.#changed();
  }

  async #send(transfers) {
    const sending = { transfers, abort: new AbortController() };
    const { signal } = sending.abort;
    this.#running.add(sending);
    for (const transfer of transfers) transfer.state = "running";
    try {
      if (isLarge(transfers[0])) await sendLarge(transfers[0], () => saveTransfers(transfers), signal);
      else await sendTogether(transfers, signal);
      this.#stored(transfers);
    } catch (error) {
      await this.#failed(transfers, error);
    }
    this.#running.delete(sending);
    this.#pump();
  }

  #stored(transfers) {
    this.#retryMs = RETRY_MIN_MS;
    for (const transfer of transfers) {
      Object.assign(transfer, { state: "done", sentBytes: transfer.size, file: null });
    }
    saveTransfers(transfers);
    for (const job of new Set(transfers.map((transfer) => transfer.job))) this.#endJob(job);
    this.#changed("stored");
  }

  /** Forgets a job of which nothing is left to send. */
  #endJob(job) {
    if (!this.jobs.has(job.id) || this.transfers.some((one) => one.job === job && one.state !== "done")) return;
    this.jobs.delete(job.id);
    removeJob(job.id);
  }

  async #failed(transfers, error) {
    // Paused and cancelled files have another state by now.
    const left = transfers.filter(({ state }) => state === "running");
    for (const transfer of left) if (!isLarge(transfer)) transfer.sentBytes = 0;
    if (error.name === "AbortError") {
      for (const transfer of left.reverse()) this.#enqueue(transfer, true);
      return;
    }
    if (error.status === 0) {
      for (const transfer of left) {
        if (await isReadable(transfer.file)) continue;
        Object.assign(transfer, { state: "failed", error: t("fileChanged") });
        setOffline(false);
      }
    }
    const rival = left.length === 1 && (await rivalOf(error, left[0]));
    if (rival && left[0].state === "running") {
      // It is this very file if the response to an earlier attempt was lost.
      if (rival.size === left[0].size && rival.modifiedAt === left[0].modifiedAt) this.#stored(left);
      else Object.assign(left[0], { state: "failed", error: t("reasonTakenMeanwhile") });
      return;
    }
    const readable = left.filter(({ state }) => state === "running");
    // Two requests for one upload may have met. The next one begins with the offset that the server has.
    const isConflict = error.status === 409 && transfers[0].url && (transfers[0].conflicts ??= 0) < CONFLICTS_MAX;
    if (isConflict) transfers[0].conflicts += 1;
    if (TEMPORARY.has(error.status) || isConflict || error.is?.("other-account")) {
      for (const transfer of readable.reverse()) this.#enqueue(transfer, true);
      if (readable.length === left.length) this.#wait(error.retryAfterS * 1000);
    } else if (readable.length > 1) {
      // One file is the cause. The others can do without it.
      const batchLimit = Math.ceil(readable.length / 2);
      for (const transfer of readable.reverse()) this.#enqueue(Object.assign(transfer, { batchLimit }), true);
    } else {
      for (const transfer of readable) Object.assign(transfer, { state: "failed", error: failureOf(error, transfer) });
    }
  }

  /** Starts nothing for a while, which grows with each failure. */
  #wait(atLeastMs) {
    if (this.isWaiting) return;
    this.#retryTimer = setTimeout(() => this.retryNow(), Math.max(atLeastMs, this.#retryMs));
    this.#retryMs = Math.min(RETRY_MAX_MS, this.#retryMs * 2);
  }

  /** Ends such a pause. */
  retryNow() {
    clearTimeout(this.#retryTimer);
    this.#retryTimer = 0;
    this.#pump();
  }

  #abortRequestOf(transfer) {
    for (const { transfers, abort } of this.#running) if (transfers.includes(transfer)) abort.abort();
  }

  pause(transfers) {
    for (const transfer of transfers) {
      if (transfer.state !== "waiting" && transfer.state !== "running") continue;
      transfer.state = "paused";
      this.#abortRequestOf(transfer);
    }
    this.#pump();
  }

  /** Continues paused files, and tries failed ones again. */
  resume(transfers) {
    for (const transfer of transfers) {
      if (transfer.state === "paused" || transfer.state === "failed") this.#enqueue(transfer);
    }
    this.retryNow();
  }

  cancel(transfers) {
    const cancelled = new Set(transfers.filter(({ state }) => state !== "done"));
    this.transfers = this.transfers.filter((transfer) => !cancelled.has(transfer));
    for (const transfer of cancelled) {
      transfer.state = "cancelled";
      this.#abortRequestOf(transfer);
      removeTransfer(transfer);
      // The server forgets it after some days in any case.
      if (transfer.url) cancelUpload(transfer.url).catch(() => {});
    }
    for (const job of new Set([...cancelled].map((transfer) => transfer.job))) this.#endJob(job);
    this.#pump();
  }

  /** Returns true if nothing is left that could change. */
  #isFinished() {
    return this.transfers.every(({ state }) => state === "done");
  }

  /** Removes finished files from the list. */
  clear() {
    this.transfers = this.transfers.filter(({ state }) => state !== "done");
    this.#changed();
  }

  /** Stops everything, because another user logs in. What is unfinished stays stored for the present one. */
  stop() {
    for (const transfer of this.transfers) transfer.state = "cancelled";
    for (const { abort } of this.#running) abort.abort();
    clearTimeout(this.#retryTimer);
    [this.transfers, this.#small, this.#large, this.#retryTimer] = [[], [], [], 0];
    this.jobs.clear();
    this.#changed();
  }
}

export const uploads = new UploadQueue();
