// Ways to the bytes of a value. An element such as <video> cannot send a token, and no URL may contain it.

import { ApiError, NO_ANSWER, hasCredential, pathOf, request, s3Key } from "./api.js";
import { objectPath, presigned } from "./signing.js";

/** Length up to which a value is read without a question, in bytes. */
const SHORT_BYTES = 32 << 20;
/** Time for which the browser can still save a download after the person has left its view, in milliseconds. */
const KEPT_MS = 60_000;
/** Time for which the link of a stream is valid, in seconds. */
const STREAM_SECONDS = 6 * 3600;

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

  /** Returns a URL from which the browser can stream a long value; null if it is short, or this user has none. */
  streamUrl() {
    if (this.isShort) return null;
    if (!hasCredential()) return this.#path;
    const key = s3Key(this.#user);
    const path = objectPath(this.key);
    // With the stored encoding, the browser would save decompressed bytes.
    return key && path && presigned(key, path, STREAM_SECONDS, { versionId: this.#versionId, "response-content-encoding": "identity" });
  }

  /**
   * Returns a URL of the value. Without one for a stream, it reads the whole value first.
   * @param {string} type A type that cannot run as a page: the copy has the origin of this page.
   * @param {(bytes: number) => void} onProgress
   */
  async url(type, onProgress) {
    // For an image URL that the page has used before, the browser shows the former value, without a request.
    return (type.startsWith("image/") ? null : this.streamUrl()) ?? this.#copy(type, onProgress);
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
