// Uploads files in the background, and shows their progress. It replaces a key only when the person says so.

import { ApiError, authorized, hasStatus, pathOf, request } from "./api.js";
import { bar, button, count, element, fill, refresh, size } from "./dom.js";
import { keyOfText, shown } from "./keys.js";

/** @typedef {{ key: string, file: File, replaces: boolean }} Upload */

const PARALLEL = 3;
/** Length from which a look at the key costs less than a refused upload, in bytes. */
const LONG_BYTES = 256 << 10;
/** Number of unfinished uploads that are named. */
const NAMED_MAX = 8;
const CUT = "the connection has ended. The key has the whole file, or is unchanged";

export class UploadQueue {
  #panel;
  #status = element("span", { role: "status" });
  #progress = element("progress", { ariaLabel: "Progress of the uploads" });
  #problems = element("ul");
  #unreadable = element("ul");
  #cancel = button("Cancel", () => this.clear());
  #retry = button("Try again", () => this.#failed.splice(0).forEach(({ upload }) => this.#enqueue(upload)));
  #replace = button("", () => this.#existing.splice(0).forEach(upload => this.#enqueue({ ...upload, replaces: true })), "danger");
  /** @type {Upload[]} */
  #waiting = [];
  /** Bytes that each has sent. @type {Map<Upload, number>} */
  #running = new Map();
  /** @type {Upload[]} */
  #existing = [];
  /** @type {{ upload: Upload, why: string }[]} */
  #failed = [];
  #stored = { files: 0, bytes: 0 };
  /** Length of the files that are stored, running or waiting. */
  #totalBytes = 0;
  #cancelled = new AbortController();

  /** @param {HTMLElement} panel */
  constructor(panel) {
    this.#panel = panel;
    fill(panel, bar(this.#status, this.#replace, this.#retry, this.#cancel), this.#progress, this.#problems, this.#unreadable);
    addEventListener("beforeunload", event => this.#running.size > 0 && event.preventDefault());
  }

  /** @param {string} key @param {File} file */
  add(key, file) {
    this.#enqueue({ key, file, replaces: false });
  }

  /** Ends all uploads, and hides the panel. */
  clear() {
    const wasRunning = this.#running.size > 0;
    this.#cancelled.abort();
    this.#cancelled = new AbortController();
    this.#running.clear();
    this.#waiting = [];
    this.#existing = [];
    this.#failed = [];
    this.#stored = { files: 0, bytes: 0 };
    this.#totalBytes = 0;
    fill(this.#unreadable);
    this.#panel.hidden = true;
    if (wasRunning) refresh();
  }

  /** Uploads what is dropped on an area, until the signal ends that. @param {HTMLElement} area @param {string} folder @param {AbortSignal} signal */
  acceptDrops(area, folder, signal) {
    area.addEventListener("dragover", () => area.classList.add("dropping"), { signal });
    area.addEventListener("dragleave", () => area.classList.remove("dropping"), { signal });
    const drop = (/** @type {DragEvent} */ { dataTransfer }) => {
      area.classList.remove("dropping");
      for (const item of dataTransfer?.items ?? []) {
        const entry = item.webkitGetAsEntry();
        if (entry) this.#addEntry(folder, entry, this.#cancelled.signal);
      }
    };
    area.addEventListener("drop", drop, { signal });
  }

  /** @param {string} folder @param {FileSystemEntry} entry @param {AbortSignal} signal */
  async #addEntry(folder, entry, signal) {
    const key = folder + keyOfText(entry.name);
    try {
      if (entry.isFile) {
        const file = await new Promise((found, failed) => /** @type {FileSystemFileEntry} */ (entry).file(found, failed));
        return signal.aborted ? undefined : this.add(key, file);
      }
      const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
      /** Returns the next few entries. @returns {Promise<FileSystemEntry[]>} */
      const next = () => new Promise((found, failed) => reader.readEntries(found, failed));
      for (let entries = await next(); entries.length > 0 && !signal.aborted; entries = await next()) {
        for (const inner of entries) await this.#addEntry(`${key}/`, inner, signal);
      }
    } catch (error) {
      this.#unreadable.append(element("li", { role: "alert" }, `${shown(key)} cannot be read, and was left out: ${error}`));
      this.#show();
    }
  }

  /** @param {Upload} upload */
  #enqueue(upload) {
    this.#totalBytes += upload.file.size;
    this.#waiting.push(upload);
    if (this.#running.size < PARALLEL) this.#work(this.#cancelled.signal);
    this.#show();
  }

  /** Sends waiting files, one after the other. @param {AbortSignal} signal */
  async #work(signal) {
    for (let upload = this.#waiting.shift(); upload; upload = this.#waiting.shift()) {
      this.#running.set(upload, 0);
      const error = await this.#store(upload, signal).then(() => null, reason => reason);
      if (signal.aborted) return;
      this.#running.delete(upload);
      this.#note(upload, error);
      this.#show();
    }
    if (this.#running.size === 0 && this.#stored.files > 0) refresh();
  }

  /** @param {Upload} upload @param {Error | null} error */
  #note(upload, error) {
    if (error === null) {
      this.#stored = { files: this.#stored.files + 1, bytes: this.#stored.bytes + upload.file.size };
      return;
    }
    this.#totalBytes -= upload.file.size;
    if (hasStatus(error, 412)) this.#existing.push(upload);
    else this.#failed.push({ upload, why: error.message });
  }

  /** Only XMLHttpRequest tells the progress of a body. @param {Upload} upload @param {AbortSignal} signal */
  async #store(upload, signal) {
    const { key, file, replaces } = upload;
    if (!replaces && file.size >= LONG_BYTES) {
      // After any other failure, the upload itself gets the reason.
      const exists = await request(pathOf(key), { method: "HEAD", signal }).then(() => true, () => false);
      if (exists) throw new ApiError(412, "the key exists");
    }
    signal.throwIfAborted();
    const put = new XMLHttpRequest();
    const path = pathOf(key, file.type && `type=${encodeURIComponent(file.type)}`);
    put.open("PUT", path);
    const headers = authorized("PUT", path, replaces ? {} : { "If-None-Match": "*" }, file);
    for (const [name, text] of Object.entries(headers)) put.setRequestHeader(name, text);
    put.upload.onprogress = ({ loaded }) => {
      if (!this.#running.has(upload)) return;
      this.#running.set(upload, loaded);
      this.#show();
    };
    const abort = () => put.abort();
    signal.addEventListener("abort", abort);
    await new Promise(ended => {
      put.onloadend = ended;
      put.send(file);
    });
    signal.removeEventListener("abort", abort);
    if (put.status !== 200) throw put.status ? ApiError.ofAnswer(put.status, put.responseText) : new ApiError(0, CUT);
  }

  #show() {
    const left = this.#running.size + this.#waiting.length;
    const bytes = Array.from(this.#running.values()).reduce((sum, sent) => sum + sent, this.#stored.bytes);
    const state = [
      left > 0 && `Uploading ${count(left, "file")}`,
      this.#stored.files > 0 && `Stored ${count(this.#stored.files, "file")}, ${size(this.#stored.bytes)}`,
      this.#failed.length > 0 && `${count(this.#failed.length, "file")} failed`,
      this.#existing.length > 0 && `${count(this.#existing.length, "file")} skipped`,
    ];
    const text = state.filter(Boolean).join(" · ");
    // Screen readers read each change aloud.
    if (this.#status.textContent !== text) fill(this.#status, text);
    Object.assign(this.#progress, { max: Math.max(1, this.#totalBytes), value: bytes, hidden: left === 0 });
    fill(this.#cancel, left > 0 ? "Cancel" : "Close");
    fill(this.#replace, `Replace ${count(this.#existing.length, "key")}`);
    this.#replace.hidden = this.#existing.length === 0;
    this.#retry.hidden = this.#failed.length === 0;
    const problems = [
      ...this.#failed.slice(0, NAMED_MAX).map(({ upload, why }, at) => `${shown(upload.key)}: ${why === this.#failed[at - 1]?.why ? "the same" : why}`),
      ...this.#existing.slice(0, NAMED_MAX).map(({ key }) => `${shown(key)} exists already`),
    ];
    fill(this.#problems, ...problems.map(problem => element("li", {}, problem)));
    this.#panel.hidden = false;
  }
}
