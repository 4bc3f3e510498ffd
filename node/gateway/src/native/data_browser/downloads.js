// Saves files in the background, one after the other. The downloads go on when the view changes.

import { bar, button, count, element, fill, firstOf } from "./dom.js";
import { folderOf, shown } from "./keys.js";
import { StoredValue } from "./value.js";

/**
 * @typedef {import("./selection.js").Entry} Entry
 * @typedef {Entry & { user: import("./api.js").User }} Download
 */

/** Pause between two downloads, in milliseconds. Browsers drop those that follow each other faster. */
const PAUSE_MS = 200;

export class DownloadQueue {
  #panel;
  #status = element("span", { role: "status" });
  #progress = element("progress", { ariaLabel: "Progress of the downloads" });
  #problems = element("ul");
  #cancel = button("", () => (this.unfinished > 0 ? this.#stop() : this.clear()));
  #retry = button("Try again", () => this.#enqueue(this.#failed.splice(0).map(({ download }) => download)));
  /** The first one is running. @type {Download[]} */
  #waiting = [];
  /** @type {{ download: Download, why: string }[]} */
  #failed = [];
  #saved = 0;
  #cancelled = new AbortController();

  /** @param {HTMLElement} panel */
  constructor(panel) {
    this.#panel = panel;
    fill(panel, bar(this.#status, this.#retry, this.#cancel), this.#progress, this.#problems);
  }

  /** Number of files that are running or waiting. */
  get unfinished() {
    return this.#waiting.length;
  }

  /** @param {import("./api.js").User} user @param {Entry[]} entries */
  add(user, entries) {
    this.#enqueue(entries.map(entry => ({ ...entry, user })));
  }

  /** Ends all downloads, and hides the panel. */
  clear() {
    this.#stop();
    this.#failed = [];
    this.#saved = 0;
    this.#panel.hidden = true;
  }

  #stop() {
    this.#cancelled.abort();
    this.#cancelled = new AbortController();
    for (const download of this.#waiting.splice(0)) this.#failed.push({ download, why: "cancelled" });
    this.#show();
  }

  /** @param {Download[]} downloads */
  #enqueue(downloads) {
    const isIdle = this.unfinished === 0;
    this.#waiting = this.#waiting.concat(downloads);
    if (isIdle) this.#work(this.#cancelled.signal);
    this.#show();
  }

  /** @param {AbortSignal} signal */
  async #work(signal) {
    while (this.unfinished > 0) {
      const [download] = this.#waiting;
      const error = await this.#save(download, signal).then(() => null, reason => reason);
      if (signal.aborted) return;
      this.#waiting.shift();
      if (error) this.#failed.push({ download, why: error.message });
      else this.#saved++;
      this.#show();
      if (this.unfinished > 0) await new Promise(resolve => setTimeout(resolve, PAUSE_MS));
      if (signal.aborted) return;
    }
    // The browser itself lists the saved files.
    if (this.#failed.length === 0) this.clear();
  }

  /** @param {Download} download @param {AbortSignal} cancelled */
  async #save({ key, bytes = 0, id, user }, cancelled) {
    const ended = new AbortController();
    const value = new StoredValue(key, bytes, user, AbortSignal.any([cancelled, ended.signal]), id);
    try {
      // The page does not learn the answer to a link, so it tries the value first.
      if (value.streamUrl()) await value.start(1);
      const href = await value.url("application/octet-stream", read => (this.#progress.value = this.#saved + read / Math.max(1, bytes)));
      element("a", { href, download: shown(key.slice(folderOf(key).length)) || "(no name)" }).click();
    } finally {
      ended.abort();
    }
  }

  #show() {
    const left = this.unfinished;
    const state = [
      left > 0 && `Downloading ${count(left, "file")}`,
      this.#saved > 0 && `Saved ${count(this.#saved, "file")}`,
      this.#failed.length > 0 && `${count(this.#failed.length, "file")} not saved`,
    ];
    fill(this.#status, state.filter(Boolean).join(" · "));
    Object.assign(this.#progress, { max: Math.max(1, this.#saved + left), value: this.#saved, hidden: left === 0 });
    fill(this.#cancel, left > 0 ? "Cancel" : "Close");
    this.#retry.hidden = this.#failed.length === 0;
    fill(this.#problems, ...firstOf(this.#failed, ({ download, why }) => `${shown(download.key)}: ${why}`));
    this.#panel.hidden = false;
  }
}

/** Returns the command that saves the selected files. @param {import("./main.js").View} view @returns {import("./selection.js").Command} */
export const downloadCommand = ({ downloads, user }) => ({ text: "Download", needsFiles: true, run: entries => downloads.add(user, entries) });
