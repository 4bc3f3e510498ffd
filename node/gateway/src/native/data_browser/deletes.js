// Deletes a key or a folder, after a question.

import { getJson, hasStatus, pathOf, request } from "./api.js";
import { count, element, fill, openDialog, refresh, size } from "./dom.js";
import { folderOf, keyOf, listLink, parentOf, shown } from "./keys.js";

/** Number of keys that are deleted at the same time. A batch would be refused if they are in different units. */
const PARALLEL = 6;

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
  const outlook = versioning === "enabled" ? "but the bucket keeps their versions" : `and ${finality(versioning)}`;
  const status = element("p", { role: "status" }, `This deletes all keys in it, ${outlook}.`);
  let deleted = 0;
  const closed = openDialog({
    title: `Delete ${shown(folder)}?`,
    content: [status, !parentOf(folder) && element("p", { className: "soft" }, "Settings of the bucket stay, if it has any.")],
    submit: "Delete all",
    isDanger: true,
    async action(signal) {
      /** @type {string | null} */
      let path = pathOf(folder, "list");
      while (path) {
        /** @type {import("./api.js").Page} */
        const { items, next } = await getJson(path, signal);
        for (let at = 0; at < items.length; at += PARALLEL) {
          const keys = items.slice(at, at + PARALLEL).map(keyOf);
          await Promise.all(keys.map(key => request(pathOf(key), { method: "DELETE", signal })));
          deleted += keys.length;
          fill(status, `Deleted ${count(deleted, "key")}. Cancel keeps the rest.`);
        }
        path = next;
      }
      // Without any key, the bucket would leave the list, and with it the way to its deleted files.
      if (!parentOf(folder) && (versioning === "enabled" || versioning === "suspended")) await request(pathOf(folder), { method: "PUT", signal });
      location.hash = listLink(parentOf(folder));
    },
  });
  closed.onabort = () => deleted > 0 && refresh();
  getJson(pathOf(folder, "usage"), closed).then(
    (/** @type {import("./api.js").Usage} */ { total }) => {
      if (deleted === 0) fill(status, `This deletes ${count(total.keys, "key")} with ${size(total.value_bytes)}, ${outlook}.`);
    },
    // The question is right without the figures, too.
    () => {},
  );
}
