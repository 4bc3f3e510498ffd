// Shows a value as an image, a sound, a video, text or bytes. Nothing in a value can run.

import { button, element, errorBox, fill, size } from "./dom.js";

/** @typedef {import("./value.js").StoredValue} StoredValue */

const TEXT_BYTES = 64 << 10;
const DUMP_BYTES = 256;
const DUMP_LINE_BYTES = 8;
const SVG_BYTES_MAX = 1 << 20;
const SVG = "image/svg+xml";
/** Types that no browser runs as a page. */
const PASSIVE = /^(image\/(avif|bmp|gif|jpeg|png|webp)|(audio|video)\/[\w.-]+)$/;
const TYPE_OF_ENDING = new Map(
  Object.entries({
    avif: "image/avif", gif: "image/gif", jpeg: "image/jpeg", jpg: "image/jpeg", png: "image/png", svg: SVG, webp: "image/webp",
    flac: "audio/flac", m4a: "audio/mp4", mp3: "audio/mpeg", ogg: "audio/ogg", wav: "audio/wav",
    mov: "video/mp4", mp4: "video/mp4", webm: "video/webm",
  }),
);

/** @param {string} text */
const note = text => element("p", { className: "soft" }, text);

/** @param {HTMLElement} area @param {StoredValue} value @param {string | null} storedType */
export async function showPreview(area, value, storedType) {
  const stored = storedType?.split(";")[0].trim().toLowerCase() ?? "";
  const ending = value.key.slice(value.key.lastIndexOf(".") + 1).toLowerCase();
  const type = PASSIVE.test(stored) || stored === SVG ? stored : (TYPE_OF_ENDING.get(ending) ?? "");
  /** @param {() => Promise<void>} show */
  const attempt = show => show().catch(error => fill(area, errorBox(error)));
  await attempt(async () => {
    if (value.bytes === 0) return fill(area, note("The value is empty."));
    if (type === SVG && value.bytes <= SVG_BYTES_MAX) return showSvg(area, value);
    if (!PASSIVE.test(type)) return showStart(area, value);
    if (value.isShort || (!type.startsWith("image/") && value.streamUrl())) return showMedia(area, value, type);
    fill(area, button(`Load the preview (${size(value.bytes)})`, () => attempt(() => showMedia(area, value, type))));
  });
}

/** @param {HTMLElement} area @param {StoredValue} value @param {string} type */
async function showMedia(area, value, type) {
  const progress = element("progress", { max: value.bytes, value: 0, ariaLabel: "Preview" });
  fill(area, progress);
  const src = await value.url(type, bytes => (progress.value = bytes));
  const onerror = () => fill(area, note("This browser cannot show the value. Download it instead."));
  if (type.startsWith("image/")) return fill(area, element("img", { src, onerror, alt: "Preview" }));
  fill(area, element(type.startsWith("audio/") ? "audio" : "video", { src, onerror, controls: true, preload: "metadata" }));
}

/** A data URL has no origin, also if the person opens it in a tab. @param {HTMLElement} area @param {StoredValue} value */
async function showSvg(area, value) {
  const bytes = Array.from(await value.start(SVG_BYTES_MAX), byte => String.fromCharCode(byte));
  const onerror = () => showStart(area, value).catch(error => fill(area, errorBox(error)));
  fill(area, element("img", { src: `data:${SVG};base64,${btoa(bytes.join(""))}`, onerror, alt: "Preview" }));
}

/** @param {HTMLElement} area @param {StoredValue} value */
async function showStart(area, value) {
  const start = await value.start(TEXT_BYTES);
  const text = asText(start, value.bytes > TEXT_BYTES);
  const bytes = text === null ? DUMP_BYTES : TEXT_BYTES;
  const content = element("pre", { tabIndex: 0, ariaLabel: "Preview" }, text ?? asDump(start.subarray(0, DUMP_BYTES)));
  fill(area, content, value.bytes > bytes && note(`The first ${size(bytes)} of ${size(value.bytes)}.`));
}

/**
 * Returns the type of a text in UTF-8 with its charset; undefined if it needs none. Without it, browsers assume a legacy encoding.
 * @param {string | null} type @param {number} bytes @param {(bytesMax: number) => Promise<Uint8Array>} readStart
 */
export async function withCharset(type, bytes, readStart) {
  if (!type?.startsWith("text/") || /charset=/i.test(type) || bytes === 0) return undefined;
  const text = await readStart(TEXT_BYTES).then(start => asText(start, bytes > TEXT_BYTES), () => null);
  const isAscii = text?.length === bytes;
  return text === null || isAscii ? undefined : `${type}; charset=utf-8`;
}

/** Returns null for binary data. @param {Uint8Array} bytes @param {boolean} isCut True if the last character may be incomplete. */
function asText(bytes, isCut) {
  try {
    return bytes.includes(0) ? null : new TextDecoder("utf-8", { fatal: true }).decode(bytes, { stream: isCut });
  } catch {
    return null;
  }
}

/** @param {Uint8Array} bytes */
function asDump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += DUMP_LINE_BYTES) {
    const line = Array.from(bytes.subarray(at, at + DUMP_LINE_BYTES));
    const digits = line.map(byte => byte.toString(16).padStart(2, "0")).join(" ");
    const letters = line.map(byte => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${digits.padEnd(3 * DUMP_LINE_BYTES)} ${letters}`);
  }
  return lines.join("\n");
}
