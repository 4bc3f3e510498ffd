// Makes old versions of several files current again, after a question. Each restore is a copy, so it can be undone.

import { ApiError, getJson, pathOf, request } from "./api.js";
import { BulkChange, kindsOf, namesOf } from "./bulk.js";
import { count, element, errorBox, fill, openDialog, refresh, size } from "./dom.js";
import { listLink } from "./keys.js";

/** @typedef {import("./selection.js").Entry} Entry */

/** Number of versions among which the last value of a deleted file is looked for. */
const HISTORY_ENTRIES = 1000;

/** An entry without an id is a deleted file, which gets its last value. @param {Entry} entry @param {AbortSignal} signal */
async function restore({ key, id }, signal) {
  /** @param {string} version @param {Record<string, string>} headers */
  const copy = (version, headers = {}) => request(pathOf(key, `restore&versionId=${version}`), { method: "PUT", headers, signal });
  /** @type {import("./versions.js").VersionsPage} */
  const { versions } = await getJson(pathOf(key, `history&limit=${id ? 1 : HISTORY_ENTRIES}`), signal);
  // Only the id shows that nothing is to do: a writer can give other content the checksum of this version.
  if (id) return versions.some(it => it.current && it.id === id) || copy(id);
  const last = versions.find(version => !version.delete_marker);
  if (!last) throw new ApiError(404, "no version of it is kept");
  return copy(last.id, { "If-None-Match": "*" });
}

/**
 * Shows the present state of `folder` afterwards. `contentOf` yields the versions to restore in a selected folder.
 * @param {{ entries: Entry[], outlook: string, folder: string,
 *   contentOf: (folder: string, signal: AbortSignal) => AsyncIterable<Entry[]> }} task
 */
export function askToRestoreAll({ entries, outlook, folder, contentOf }) {
  const bulk = new BulkChange(entries, contentOf);
  const status = element("p", { role: "status" }, "Counting what has changed…");
  let hasBegun = false;
  const closed = openDialog({
    title: `Restore ${kindsOf(entries)}?`,
    content: [namesOf(entries), element("p", {}, outlook), status],
    submit: "Restore",
    async action(signal) {
      hasBegun = true;
      await bulk.run(entry => restore(entry, signal), () => fill(status, `Restored ${count(bulk.done, "file")}. Cancel leaves the rest.`), signal);
      location.hash = listLink(folder);
    },
  });
  closed.onabort = () => bulk.done > 0 && refresh();
  const preview = async () => {
    let keys = 0;
    let bytes = 0;
    for await (const page of bulk.pages(closed)) {
      if (hasBegun) return;
      const changed = page.filter(entry => !entry.isCurrent);
      keys += changed.length;
      bytes += changed.reduce((sum, entry) => sum + (entry.bytes ?? 0), 0);
    }
    const copies = `This restores at most ${count(keys, "changed or deleted file")}${bytes > 0 ? `, with ${size(bytes)}` : ""}.`;
    fill(status, keys > 0 ? copies : "There is nothing to restore: none of these files has changed.");
  };
  preview().catch(error => hasBegun || fill(status, errorBox(error)));
}
