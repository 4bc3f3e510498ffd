// Ways to the bytes of a value. An element such as <video> cannot send a token, and no URL may contain it.

import { ApiError, NO_ANSWER, getJson, hasStatus, hasToken, pathOf, request } from "./api.js";
import { element, errorBox, fill } from "./dom.js";

/** Length up to which a value is read without a question, in bytes. */
const SHORT_BYTES = 32 << 20;
/** Time for which the browser can still save a download after the person has left its view, in milliseconds. */
const KEPT_MS = 60_000;

export class StoredValue {
  #user;
  #signal;
  /** Names a version; empty for the current value. */
  #query;

  /** @param {string} key @param {number} bytes @param {import("./api.js").User} user @param {AbortSignal} signal */
  constructor(key, bytes, user, signal, versionId = "") {
    this.key = key;
    this.bytes = bytes;
    this.#user = user;
    this.#signal = signal;
    this.#query = versionId && `versionId=${versionId}`;
  }

  get isShort() {
    return this.bytes <= SHORT_BYTES;
  }

  /** Returns the first bytes. @param {number} bytesMax */
  async start(bytesMax) {
    const answer = await request(pathOf(this.key, this.#query), { headers: { Range: `bytes=0-${bytesMax - 1}` }, signal: this.#signal });
    return new Uint8Array(await answer.arrayBuffer());
  }

  /** Returns a URL from which the browser can stream the value; null if this user has none. */
  async streamUrl() {
    if (!hasToken()) return pathOf(this.key, this.#query);
    // A shared link names the current value.
    if (this.isShort || this.#query || !this.#user.can_share) return null;
    try {
      return String((await getJson(pathOf(this.key, "share&ttl=6h"), this.#signal)).path);
    } catch (error) {
      // S3 cannot name this key.
      if (hasStatus(error, 400)) return null;
      throw error;
    }
  }

  /**
   * Returns a URL of the value. Without one for a stream, it reads the whole value first.
   * @param {string} type A type that cannot run as a page: the copy has the origin of this page.
   * @param {(bytes: number) => void} onProgress
   */
  async url(type, onProgress) {
    return (await this.streamUrl()) ?? this.#copy(type, onProgress);
  }

  /** @param {string} type @param {(bytes: number) => void} onProgress */
  async #copy(type, onProgress) {
    const answer = await request(pathOf(this.key, this.#query), { signal: this.#signal });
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

/** @param {StoredValue} value @param {string} name @param {HTMLButtonElement} trigger @param {HTMLElement} status */
export async function save(value, name, trigger, status) {
  const progress = element("progress", { max: value.bytes, value: 0, ariaLabel: "Download" });
  trigger.disabled = true;
  fill(status, progress);
  try {
    const href = await value.url("application/octet-stream", bytes => (progress.value = bytes));
    element("a", { href, download: name }).click();
    fill(status);
  } catch (error) {
    fill(status, errorBox(error));
  }
  trigger.disabled = false;
  trigger.focus();
}
