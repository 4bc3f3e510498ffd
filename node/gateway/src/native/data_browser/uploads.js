// Uploads files in the background, and shows their progress. It replaces a key only when the person says so.

import { ApiError, authorized, hasStatus, pathOf, request } from "./api.js";
import { bar, button, count, element, fill, firstOf, size } from "./dom.js";
import { keyOfText, shown } from "./keys.js";
import { withCharset } from "./preview.js";

/** @typedef {{ key: string, file: File, replaces: boolean, offer: ReplaceOffer }} Upload */

const PARALLEL = 3;
/** Length from which a look at the key costs less than a refused upload, in bytes. */
const LONG_BYTES = 256 << 10;
/** Time without progress after which the panel says so, in milliseconds. */
const STALL_MS = 5000;
const WHOLE_OR_NONE = "The key has the whole file, or is unchanged";

/** The skipped files of one drop or one choice. Each has its own button, so that Replace reaches no file that was kept earlier. */
class ReplaceOffer {
  /** @type {Map<string, Upload>} */
  uploads = new Map();
  #names = element("ul");
  #replace;

  /** @param {string} folder @param {(uploads: Upload[]) => void} onAnswer Gets the uploads that replace their keys. */
  constructor(folder, onAnswer) {
    /** @param {boolean} replaces */
    const answer = replaces => {
      const uploads = replaces ? Array.from(this.uploads.values(), upload => ({ ...upload, replaces })) : [];
      this.uploads.clear();
      onAnswer(uploads);
    };
    this.#replace = button("", () => answer(true), "danger");
    const title = element("span", {}, folder ? `Skipped in ${shown(folder)}` : "Skipped");
    this.element = element("section", {}, bar(title, this.#replace, button("Keep them", () => answer(false))), this.#names);
  }

  show() {
    fill(this.#replace, `Replace ${count(this.uploads.size, "key")}`);
    fill(this.#names, ...firstOf(Array.from(this.uploads.keys()), key => `${shown(key)} exists already`));
    this.element.hidden = this.uploads.size === 0;
  }
}

export class UploadQueue {
  #panel;
  #onChange;
  #status = element("span", { role: "status" });
  #progress = element("progress", { ariaLabel: "Progress of the uploads" });
  #figures = element("small");
  #problems = element("ul");
  #unreadable = element("ul");
  #skipped = element("div");
  #cancel = button("Cancel", () => (this.unfinished > 0 ? this.#stop() : this.clear()));
  #retry = button("Try again", () => Array.from(this.#failed.values()).forEach(({ upload }) => this.#enqueue(upload)));
  /** @type {Upload[]} */
  #waiting = [];
  /** Bytes that each has sent. @type {Map<Upload, number>} */
  #running = new Map();
  /** @type {Set<ReplaceOffer>} */
  #offers = new Set();
  /** By their keys. @type {Map<string, { upload: Upload, why: string }>} */
  #failed = new Map();
  #stored = { files: 0, bytes: 0 };
  /** Keys that may have changed since the last call of `onChange`. @type {Set<string>} */
  #changed = new Set();
  /** Length of the files that are stored, running or waiting. */
  #totalBytes = 0;
  #stallTimer = 0;
  #cancelled = new AbortController();
  /** @type {{ folder: string, part: HTMLElement } | null} */
  #dropTarget = null;

  /** @param {HTMLElement} panel @param {HTMLElement} area Takes drops. @param {(keys: Set<string>) => void} onChange Runs after the last upload. */
  constructor(panel, area, onChange) {
    this.#panel = panel;
    this.#onChange = onChange;
    fill(panel, bar(this.#status, this.#retry, this.#cancel), this.#progress, this.#figures, this.#problems, this.#unreadable, this.#skipped);
    // The panel covers a part of the area.
    for (const part of [area, panel]) {
      part.ondragover = () => void area.classList.toggle("dropping", this.#dropTarget?.part.isConnected === true);
      part.ondragleave = () => area.classList.remove("dropping");
      part.ondrop = ({ dataTransfer }) => {
        area.classList.remove("dropping");
        if (this.#dropTarget?.part.isConnected) this.#addDropped(this.#dropTarget.folder, Array.from(dataTransfer?.items ?? []));
      };
    }
  }

  /** Number of files that are running or waiting. */
  get unfinished() {
    return this.#running.size + this.#waiting.length;
  }

  /** @param {string} folder @param {File[]} files */
  add(folder, files) {
    const offer = this.#newOffer(folder);
    for (const file of files) this.#enqueue({ key: folder + keyOfText(file.webkitRelativePath || file.name), file, replaces: false, offer });
  }

  /** Uploads what is dropped while this part of a view is shown. That includes the time of a redraw. @param {string} folder @param {HTMLElement} part */
  acceptDrops(folder, part) {
    this.#dropTarget = { folder, part };
  }

  /** Ends all uploads, and hides the panel. */
  clear() {
    this.#abort();
    this.#offers.clear();
    this.#failed.clear();
    this.#changed.clear();
    this.#stored = { files: 0, bytes: 0 };
    this.#totalBytes = 0;
    for (const list of [this.#problems, this.#unreadable, this.#skipped]) fill(list);
    this.#panel.hidden = true;
  }

  /** Ends all uploads, and names those that have not finished. */
  #stop() {
    for (const upload of this.#running.keys()) this.#note(upload, new Error(`cancelled. ${WHOLE_OR_NONE}`));
    for (const upload of this.#waiting) this.#note(upload, new Error("cancelled before its start"));
    this.#abort();
    this.#show();
    this.#reportChanges();
  }

  #abort() {
    this.#cancelled.abort();
    this.#cancelled = new AbortController();
    this.#running.clear();
    this.#waiting = [];
    clearTimeout(this.#stallTimer);
  }

  #reportChanges() {
    const keys = this.#changed;
    this.#changed = new Set();
    if (keys.size > 0) this.#onChange(keys);
  }

  /** @param {string} folder */
  #newOffer(folder) {
    return new ReplaceOffer(folder, uploads => {
      uploads.forEach(upload => this.#enqueue(upload));
      this.#show();
      this.#cancel.focus();
    });
  }

  /** @param {string} folder @param {DataTransferItem[]} items */
  #addDropped(folder, items) {
    const offer = this.#newOffer(folder);
    for (const entry of items.map(item => item.webkitGetAsEntry())) if (entry) this.#addEntry(folder, entry, offer, this.#cancelled.signal);
  }

  /** @param {string} folder @param {FileSystemEntry} entry @param {ReplaceOffer} offer @param {AbortSignal} signal */
  async #addEntry(folder, entry, offer, signal) {
    const key = folder + keyOfText(entry.name);
    try {
      if (entry.isFile) {
        const file = await new Promise((found, failed) => /** @type {FileSystemFileEntry} */ (entry).file(found, failed));
        return signal.aborted ? undefined : this.#enqueue({ key, file, replaces: false, offer });
      }
      const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
      /** Returns the next few entries. @returns {Promise<FileSystemEntry[]>} */
      const next = () => new Promise((found, failed) => reader.readEntries(found, failed));
      for (let entries = await next(); entries.length > 0 && !signal.aborted; entries = await next()) {
        for (const inner of entries) await this.#addEntry(`${key}/`, inner, offer, signal);
      }
    } catch (error) {
      if (signal.aborted) return;
      this.#unreadable.append(element("li", { role: "alert" }, `${shown(key)} cannot be read, and was left out: ${error}`));
      this.#show();
    }
  }

  /** @param {Upload} upload */
  #enqueue(upload) {
    // An older file for this key must not overwrite this one later.
    this.#failed.delete(upload.key);
    for (const offer of this.#offers) offer.uploads.delete(upload.key);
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
    if (this.#running.size === 0) this.#reportChanges();
  }

  /** @param {Upload} upload @param {Error | null} error */
  #note(upload, error) {
    const { key, offer } = upload;
    const exists = hasStatus(error, 412);
    if (!exists) this.#changed.add(key);
    if (error === null) {
      this.#stored = { files: this.#stored.files + 1, bytes: this.#stored.bytes + upload.file.size };
      return;
    }
    this.#totalBytes -= upload.file.size;
    if (!exists) return void this.#failed.set(key, { upload, why: error.message });
    offer.uploads.set(key, upload);
    if (!this.#offers.has(offer)) this.#skipped.prepend(offer.element);
    this.#offers.add(offer);
  }

  /** Only XMLHttpRequest tells the progress of a body. @param {Upload} upload @param {AbortSignal} signal */
  async #store(upload, signal) {
    const { key, file, replaces } = upload;
    if (!replaces && file.size >= LONG_BYTES) {
      // After any other failure, the upload itself gets the reason.
      const exists = await request(pathOf(key), { method: "HEAD", signal }).then(() => true, () => false);
      if (exists) throw new ApiError(412, "the key exists");
    }
    const type = (await withCharset(file.type, file.size, async most => new Uint8Array(await file.slice(0, most).arrayBuffer()))) ?? file.type;
    signal.throwIfAborted();
    const put = new XMLHttpRequest();
    const path = pathOf(key, type && `type=${encodeURIComponent(type)}`);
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
    if (put.status !== 200) throw put.status ? ApiError.ofAnswer(put.status, put.responseText) : new ApiError(0, `the connection has ended. ${WHOLE_OR_NONE}`);
  }

  #show(isStalled = false) {
    const left = this.unfinished;
    const bytes = Array.from(this.#running.values()).reduce((sum, sent) => sum + sent, this.#stored.bytes);
    const skipped = Array.from(this.#offers).reduce((sum, offer) => sum + offer.uploads.size, 0);
    const state = [
      left > 0 && `Uploading ${count(left, "file")}`,
      isStalled && "No progress: waiting for the node",
      (this.#stored.files > 0 || left === 0) && `Stored ${count(this.#stored.files, "file")}, ${size(this.#stored.bytes)}`,
      this.#failed.size > 0 && `${count(this.#failed.size, "file")} not finished`,
      skipped > 0 && `${count(skipped, "file")} skipped`,
    ];
    const text = state.filter(Boolean).join(" · ");
    // Screen readers read each change aloud.
    if (this.#status.textContent !== text) fill(this.#status, text);
    const max = Math.max(1, this.#totalBytes);
    Object.assign(this.#progress, { max, value: bytes, hidden: left === 0 });
    fill(this.#figures, left > 0 && `${size(bytes)} of ${size(this.#totalBytes)} · ${Math.floor((100 * bytes) / max)} %`);
    fill(this.#cancel, left > 0 ? "Cancel" : "Close");
    this.#retry.hidden = this.#failed.size === 0;
    const failed = Array.from(this.#failed.values());
    fill(this.#problems, ...firstOf(failed, ({ upload, why }, at) => `${shown(upload.key)}: ${why === failed[at - 1]?.why ? "the same" : why}`));
    for (const offer of this.#offers) offer.show();
    this.#panel.hidden = false;
    clearTimeout(this.#stallTimer);
    if (left > 0 && !isStalled) this.#stallTimer = setTimeout(() => this.#show(true), STALL_MS);
  }
}
