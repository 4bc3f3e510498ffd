// Deletes a key, a folder or a selection, after a question.

import { getJson, hasStatus, pathOf, request } from "./api.js";
import { BulkChange, kindsOf, namesOf, pagesOf } from "./bulk.js";
import { count, element, fill, openDialog, refresh, size } from "./dom.js";
import { folderOf, keyOf, listLink, parentOf, shown } from "./keys.js";

/** @typedef {import("./selection.js").Entry} Entry */

/** @param {string | null} versioning */
const finality = versioning => (versioning === "unknown" ? "cannot be undone, unless the bucket keeps versions" : "cannot be undone");

/** Deletes only the version that the person has seen. @param {string} key @param {string} revision @param {string | null} versioning */
export function askToDeleteKey(key, revision, versioning) {
  openDialog({
    title: `Delete ${shown(key)}?`,
    content: [element("p", {}, versioning === "enabled" ? "The bucket keeps it as an old version." : `This ${finality(versioning)}.`)],
    submit: "Delete",
    isDanger: true,
    async action(signal) {
      await request(pathOf(key), { method: "DELETE", headers: { "If-Match": `"${revision}"` }, signal }).catch(error => {
        throw hasStatus(error, 412) ? new Error("The key has changed meanwhile, so it was not deleted. Reload the page.") : error;
      });
      location.hash = listLink(folderOf(key));
    },
  });
}

/** @param {string} folder @param {string | null} versioning */
export function askToDeleteFolder(folder, versioning) {
  const isBucket = !parentOf(folder);
  const note = isBucket && element("p", { className: "soft" }, "Settings of the bucket stay, if it has any.");
  askToDeleteAll(`Delete ${shown(folder)}?`, [{ key: folder, isFolder: true }], note, versioning, async signal => {
    // The marker keeps the bucket in each list of folders, such as that of `kvadmin ls`.
    if (isBucket && (versioning === "enabled" || versioning === "suspended")) {
      await request(pathOf(folder), { method: "PUT", headers: { "If-None-Match": "*" }, signal }).catch(error => {
        if (!hasStatus(error, 412)) throw error;
      });
    }
    location.hash = listLink(parentOf(folder));
  });
}

/** @param {Entry[]} entries @param {string | null} versioning */
export const askToDeleteSelected = (entries, versioning) => askToDeleteAll(`Delete ${kindsOf(entries)}?`, entries, namesOf(entries), versioning);

/** @param {string} folder @param {AbortSignal} signal */
async function* keysIn(folder, signal) {
  for await (const page of pagesOf(pathOf(folder, "list&delimiter="), signal)) {
    yield /** @type {import("./api.js").Page} */ (page).items.map(item => ({ key: keyOf(item) }));
  }
}

/**
 * @param {string} title @param {Entry[]} entries @param {import("./dom.js").Child} note @param {string | null} versioning
 * @param {(signal: AbortSignal) => Promise<void>} [finish]
 */
function askToDeleteAll(title, entries, note, versioning, finish) {
  const outlook = versioning === "enabled" ? "but the bucket keeps their versions" : `and ${finality(versioning)}`;
  const status = element("p", { role: "status" }, `This deletes all these keys, ${outlook}.`);
  const bulk = new BulkChange(entries, keysIn);
  const closed = openDialog({
    title,
    content: [note, status],
    submit: "Delete all",
    isDanger: true,
    async action(signal) {
      /** @param {Entry} entry */
      const remove = ({ key, revision }) => request(pathOf(key), { method: "DELETE", headers: revision ? { "If-Match": `"${revision}"` } : {}, signal });
      await bulk.run(remove, () => fill(status, `Deleted ${count(bulk.done, "key")}. Cancel keeps the rest.`), signal);
      await finish?.(signal);
    },
  });
  closed.onabort = () => bulk.done > 0 && refresh();
  const preview = async () => {
    let keys = 0;
    let bytes = 0;
    for (const entry of entries) {
      /** @type {import("./api.js").Usage | false | undefined} */
      const usage = entry.isFolder && (await getJson(pathOf(entry.key, "usage"), closed));
      keys += usage ? usage.total.keys : 1;
      bytes += usage ? usage.total.value_bytes : (entry.bytes ?? 0);
    }
    if (bulk.done === 0) fill(status, `This deletes ${count(keys, "key")} with ${size(bytes)}, ${outlook}.`);
  };
  // The question is right without the figures, too.
  preview().catch(() => {});
}
