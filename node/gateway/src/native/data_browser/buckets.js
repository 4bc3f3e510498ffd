// Sizes and settings of buckets. They follow the list, because the node reads all keys for the sizes.

import { getJson, pathOf } from "./api.js";
import { count, element, fill, size } from "./dom.js";
import { keyOf, keyOfText } from "./keys.js";

/**
 * @typedef {import("./api.js").Usage} Usage
 * @typedef {{ name: string, public_reads: string[], public_lists: string[], origins: string[], lifecycle: string[],
 *   paused: boolean, quota_bytes: number | null, versioning?: "enabled" | "suspended" | null, object_lock?: boolean }} Settings
 */

/** @param {Settings} settings */
const inWords = ({ public_reads, public_lists, origins, lifecycle, paused, quota_bytes, versioning, object_lock }) =>
  [
    public_reads.length > 0 && `public: ${public_reads.join(", ")}`,
    public_lists.length > 0 && `public lists: ${public_lists.join(", ")}`,
    quota_bytes !== null && `quota ${size(quota_bytes)}`,
    versioning && `versioning ${versioning}`,
    object_lock && "object lock",
    origins.length > 0 && `CORS: ${origins.join(", ")}`,
    ...lifecycle.map(rule => (paused ? `${rule} (paused)` : rule)),
  ]
    .filter(Boolean)
    .join(" · ");

/**
 * Begins the requests. Returns a function that completes the row of a bucket, or of a prefix of the user.
 * @param {import("./main.js").View} view
 */
export function describeBuckets({ user, signal }) {
  const prefixes = user.prefixes.map(keyOf);
  /** Asks for the whole store, or for each prefix. Leaves out what the user may not know. @param {string} query */
  const ask = async query => {
    const answers = (prefixes.length ? prefixes : [""]).map(prefix => getJson(pathOf(prefix, query), signal));
    return (await Promise.allSettled(answers)).flatMap(answer => (answer.status === "fulfilled" ? [answer.value] : []));
  };
  const sums = ask("usage").then((/** @type {Usage[]} */ answers) => {
    return new Map(answers.flatMap(({ folders, total }) => [total, ...folders]).map(sum => [keyOf(sum), sum]));
  });
  const settings = ask("buckets").then((/** @type {{ buckets: Settings[] }[]} */ answers) => {
    return new Map(answers.flatMap(({ buckets }) => buckets).map(bucket => [keyOfText(`${bucket.name}/`), bucket]));
  });
  return (/** @type {string} */ name, /** @type {HTMLTableRowElement} */ { cells: [first, bytes, keys] }) => {
    settings.then(known => {
      const bucket = known.get(name);
      if (bucket) first.append(element("small", {}, inWords(bucket)));
    });
    sums.then(known => {
      const sum = known.get(name);
      fill(bytes, sum ? size(sum.value_bytes) : "not counted");
      fill(keys, sum && count(sum.keys, "key"));
    });
  };
}

/** Time for the settings, in milliseconds. They are in the first group, whose outage must not hide the keys of others. */
const SETTINGS_MS = 1000;

/**
 * Returns the versioning of the bucket of a key: null if it has none, "unknown" if the user may not read the settings.
 * @param {string} key @param {AbortSignal} signal
 */
export async function versioningOf(key, signal) {
  const bucket = key.slice(0, key.indexOf("/") + 1);
  if (!bucket) return null;
  try {
    /** @type {{ buckets: Settings[] }} */
    const { buckets } = await getJson(pathOf(bucket, "buckets"), AbortSignal.any([signal, AbortSignal.timeout(SETTINGS_MS)]));
    return buckets[0]?.versioning ?? null;
  } catch {
    return "unknown";
  }
}
