// Ways to the bytes of a value. An element such as <video> cannot send a token, and no URL may contain it.

import { ApiError, NO_ANSWER, hasCredential, pathOf, request, s3Key } from "./api.js";
import { element, errorBox, fill } from "./dom.js";
import { folderOf, shown } from "./keys.js";
import { objectPath, presigned } from "./signing.js";

/** Length up to which a value is read without a question, in bytes. */
const SHORT_BYTES = 32 << 20;
/** Time for which the browser can still save a download after the person has left its view, in milliseconds. */
const KEPT_MS = 60_000;
/** Time for which the link of a stream is valid, in seconds. */
const STREAM_SECONDS = 6 * 3600;
/** Pause between two downloads, in milliseconds. Browsers drop those that follow each other faster. */
const DOWNLOAD_PAUSE_MS = 200;

export class StoredValue {
  #user;
  #signal;
  /** Names a version; empty for the current value. */
  #versionId;

  /** @param {string} key @param {number} bytes @param {import("./api.js").User} user @param {AbortSignal} signal */
  constructor(key, bytes, user, signal, versionId = "") {
    this.key = key;
    this.bytes = bytes;
    this.#user = user;
    this.#signal = signal;
    this.#versionId = versionId;
  }

  get #path() {
    return pathOf(this.key, this.#versionId && `versionId=${this.#versionId}`);
  }

  get isShort() {
    return this.bytes <= SHORT_BYTES;
  }

  /** Returns the first bytes. @param {number} bytesMax */
  async start(bytesMax) {
    const answer = await request(this.#path, { headers: { Range: `bytes=0-${bytesMax - 1}` }, signal: this.#signal });
    return new Uint8Array(await answer.arrayBuffer());
  }

  /** Returns a URL from which the browser can stream the value; null if this user has none. */
  streamUrl() {
    if (!hasCredential()) return this.#path;
    const key = s3Key(this.#user);
    const path = objectPath(this.key);
    return !this.isShort && key && path ? presigned(key, path, STREAM_SECONDS, this.#versionId) : null;
  }

  /**
   * Returns a URL of the value. Without one for a stream, it reads the whole value first.
   * @param {string} type A type that cannot run as a page: the copy has the origin of this page.
   * @param {(bytes: number) => void} onProgress
   */
  async url(type, onProgress) {
    return this.streamUrl() ?? this.#copy(type, onProgress);
  }

  /** @param {string} type @param {(bytes: number) => void} onProgress */
  async #copy(type, onProgress) {
    const answer = await request(this.#path, { signal: this.#signal });
    let bytes = 0;
    const counter = new TransformStream({
      transform(piece, stream) {
        onProgress((bytes += piece.length));
        stream.enqueue(piece);
      },
    });
    const copy = await new Response(answer.body?.pipeThrough(counter)).blob().catch(() => {
      throw new ApiError(0, `${NO_ANSWER} If the value is too long for this browser, use kvadmin get.`);
    });
    const url = URL.createObjectURL(copy.slice(0, copy.size, type));
    this.#signal.addEventListener("abort", () => setTimeout(() => URL.revokeObjectURL(url), KEPT_MS));
    return url;
  }
}

/** Saves one value after the other. @param {StoredValue[]} values @param {HTMLButtonElement} trigger @param {HTMLElement} status */
export async function save(values, trigger, status) {
  const progress = element("progress", { max: values.reduce((sum, { bytes }) => sum + bytes, 1), value: 0, ariaLabel: "Download" });
  /** @type {HTMLElement[]} */
  const failures = [];
  let before = 0;
  trigger.disabled = true;
  fill(status, progress);
  for (const [at, value] of values.entries()) {
    if (at > 0) await new Promise(resolve => setTimeout(resolve, DOWNLOAD_PAUSE_MS));
    if (!status.isConnected) return;
    const name = shown(value.key.slice(folderOf(value.key).length)) || "(no name)";
    try {
      const href = await value.url("application/octet-stream", bytes => (progress.value = before + bytes));
      element("a", { href, download: name }).click();
    } catch (error) {
      failures.push(errorBox(`${name} was not saved. ${/** @type {Error} */ (error).message}`));
    }
    progress.value = before += value.bytes;
  }
  fill(status, ...failures);
  trigger.disabled = false;
  trigger.focus();
}

/**
 * Returns the command that saves the selected files.
 * @param {import("./main.js").View} view @param {HTMLElement} status @returns {import("./selection.js").Command}
 */
export const downloadCommand = ({ user, signal }, status) => ({
  text: "Download",
  needsFiles: true,
  run: (entries, trigger) => save(entries.map(({ key, bytes = 0, id }) => new StoredValue(key, bytes, user, signal, id)), trigger, status),
});
