// Changes many keys, one request for each. A batch would be refused if they are in different units, or the request is signed.

import { getJson, hasStatus } from "./api.js";
import { count, element, firstOf } from "./dom.js";
import { shown } from "./keys.js";

/** @typedef {import("./selection.js").Entry} Entry */

/** Number of keys that are changed at the same time. */
const PARALLEL = 6;
/** Statuses that concern one key. After any other, the next keys would fail, too. */
const OF_ONE_KEY = [404, 412, 500];

/** Yields the pages of a list. @param {string | null} path @param {AbortSignal} signal */
export async function* pagesOf(path, signal) {
  while (path) {
    const page = await getJson(path, signal);
    yield page;
    path = page.next;
  }
}

/** Returns the first names, for a question. @param {Entry[]} entries */
export const namesOf = entries => element("ul", {}, ...firstOf(entries, ({ key }) => shown(key)));

/** Returns a text such as "2 files and 1 folder". @param {Entry[]} entries */
export function kindsOf(entries) {
  const folders = entries.filter(entry => entry.isFolder).length;
  const files = entries.length - folders;
  return [files > 0 && count(files, "file"), folders > 0 && count(folders, "folder")].filter(Boolean).join(" and ");
}

/** A change of files, and of all keys in folders. */
export class BulkChange {
  /** Number of changed keys. */
  done = 0;
  /** Files and folders that a second attempt still has to change. */
  #left;
  #contentOf;

  /** @param {Entry[]} entries @param {(folder: string, signal: AbortSignal) => AsyncIterable<Entry[]>} contentOf */
  constructor(entries, contentOf) {
    this.#left = new Set(entries);
    this.#contentOf = contentOf;
  }

  /** Yields the keys page by page. @param {AbortSignal} signal */
  async *pages(signal) {
    const entries = Array.from(this.#left);
    yield entries.filter(entry => !entry.isFolder);
    for (const { key } of entries.filter(entry => entry.isFolder)) yield* this.#contentOf(key, signal);
  }

  /**
   * Goes on past a key that fails, and then fails with its name.
   * @param {(entry: Entry) => Promise<unknown>} change @param {() => void} onProgress @param {AbortSignal} signal
   */
  async run(change, onProgress, signal) {
    let failed = 0;
    let firstFailure = "";
    /** @param {Entry} entry */
    const attempt = async entry => {
      try {
        await change(entry);
        this.#left.delete(entry);
        this.done++;
      } catch (error) {
        if (!OF_ONE_KEY.some(status => hasStatus(error, status))) throw error;
        const why = hasStatus(error, 412) ? "it has changed meanwhile" : /** @type {Error} */ (error).message;
        if (failed++ === 0) firstFailure = `${shown(entry.key)}: ${why}`;
      }
    };
    for await (const page of this.pages(signal)) {
      for (let at = 0; at < page.length; at += PARALLEL) {
        const results = await Promise.allSettled(page.slice(at, at + PARALLEL).map(attempt));
        onProgress();
        for (const result of results) if (result.status === "rejected") throw result.reason;
      }
    }
    if (failed > 0) throw new Error(`${count(failed, "key")} failed${failed > 1 ? ", such as" : ":"} ${firstFailure}.`);
  }
}
