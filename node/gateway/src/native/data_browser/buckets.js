// Sizes and settings of buckets. They follow the list, because a node may have to count a bucket first.

import { getJson, pathOf } from "./api.js";
import { count, element, fill, size } from "./dom.js";
import { keyOf, keyOfText } from "./keys.js";
import { summaryOf } from "./words.js";

/**
 * @typedef {import("./api.js").Usage} Usage
 * @typedef {{ keys: number, value_bytes: number }} Size
 * @typedef {import("./words.js").Settings} Settings
 */

/** Pause before the page asks again for the size of a bucket that is being counted, in milliseconds. */
const COUNTING_MS = 2000;

/**
 * Returns the sizes of the first buckets that begin with a prefix; null for those that are being counted.
 * @param {string} prefix @param {AbortSignal} signal
 */
async function sizesOf(prefix, signal) {
  /** @type {{ buckets: { name: string, size: Size | null, objects: number }[] }} */
  const { buckets } = await getJson(pathOf(prefix, "sizes"), signal);
  return new Map(buckets.map(({ name, size, objects }) => [keyOfText(`${name}/`), size && { ...size, keys: objects }]));
}

/**
 * Returns the size of one row. The node reads all keys of a prefix that is no bucket.
 * @param {string} name @param {AbortSignal} signal @returns {Promise<Size | null>}
 */
export async function sizeOf(name, signal) {
  const known = name.indexOf("/") === name.length - 1 ? await sizesOf(name, signal) : null;
  const size = known?.get(name);
  return size === undefined ? /** @type {Usage} */ (await getJson(pathOf(name, "usage"), signal)).total : size;
}

/**
 * Begins the requests. Returns the names of the buckets with settings, and a function that completes the row of a bucket, or of a
 * prefix of the user.
 * @param {import("./main.js").View} view
 */
export function describeBuckets({ user, signal }) {
  const prefixes = user.prefixes.map(keyOf);
  /** @type {Promise<Map<string, Size | null>>} */
  const first = prefixes.length ? Promise.resolve(new Map()) : sizesOf("", signal).catch(() => new Map());
  // Of the whole store, or of each prefix. Leaves out what the user may not know.
  const asking = (prefixes.length ? prefixes : [""]).map(prefix => getJson(pathOf(prefix, "buckets"), signal));
  const settings = Promise.allSettled(asking).then(answers => {
    /** @type {Settings[]} */
    const buckets = answers.flatMap(answer => (answer.status === "fulfilled" ? answer.value.buckets : []));
    return new Map(buckets.map(bucket => [keyOfText(`${bucket.name}/`), bucket]));
  });
  /** @param {string} name @param {HTMLTableRowElement} row */
  const showSize = async (name, row) => {
    const [, bytes, keys] = row.cells;
    try {
      let sum = (await first).get(name) ?? (await sizeOf(name, signal));
      while (!sum) {
        fill(bytes, "counting");
        await new Promise(resolve => setTimeout(resolve, COUNTING_MS));
        if (!row.isConnected) return;
        sum = await sizeOf(name, signal);
      }
      fill(bytes, size(sum.value_bytes));
      fill(keys, count(sum.keys, "object"));
    } catch {
      fill(bytes, "not counted");
    }
  };
  const describe = (/** @type {string} */ name, /** @type {HTMLTableRowElement} */ row) => {
    settings.then(known => {
      const bucket = known.get(name);
      if (bucket) row.cells[0].append(element("small", {}, summaryOf(bucket)));
    });
    showSize(name, row);
  };
  return { names: settings.then(known => Array.from(known.keys())), describe };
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
