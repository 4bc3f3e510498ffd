// The view of a folder as it was at a past time, from which files can be downloaded and restored.

import { pathOf } from "./api.js";
import { pagesOf } from "./bulk.js";
import { bar, button, dateToSecond, element, fill, headingIn, size } from "./dom.js";
import { mayWrite, showFolder } from "./folder.js";
import { keyLink, keyOf, listLink, parentOf, pastLink, shown } from "./keys.js";
import { askToRestoreAll } from "./restores.js";
import { Selection } from "./selection.js";
import { now } from "./signing.js";
import { downloadCommand } from "./value.js";
import { FOLDER_PAGE_ENTRIES, pagedTable, row, written } from "./versions.js";

/**
 * @typedef {import("./selection.js").Entry} Entry
 * @typedef {import("./versions.js").VersionsPage} VersionsPage
 */

/** @param {import("./main.js").View} view @param {string} place Seconds since 1970, a slash, and the folder. */
export async function showPast(view, place) {
  const { area, user, signal } = view;
  const [, digits, folder] = place.match(/^(\d{1,10})\/([^]*\/)$/) ?? [];
  if (!folder) return showFolder(view, "");
  const time = Number(digits);
  /** Files that have the value of that time. @type {Set<string>} */
  const unchanged = new Set();
  /** @param {Entry[]} entries */
  const restore = entries =>
    askToRestoreAll({
      entries,
      outlook: `Each file gets the value that it had at ${dateToSecond(time)}. A replaced value is kept as an old version. Files that were added later stay.`,
      folder,
      isNeeded: ({ key }) => !unchanged.has(key),
      contentOf: (inner, closed) => changedSince(time, inner, closed),
    });
  const status = element("div", { role: "status" });
  const mayRestore = mayWrite(user, folder);
  const selection = new Selection([downloadCommand(view, status), mayRestore && { text: "Restore", run: restore, className: "primary" }]);
  /** @param {string} key @param {string} href */
  const link = (key, href, className = "") => element("a", { href, className }, shown(key.slice(folder.length)) || "(no name)");
  /** @param {import("./versions.js").Version} version */
  const fileRow = version => {
    const key = keyOf(version);
    if (version.current) unchanged.add(key);
    const state = !version.current && element("small", {}, "changed or deleted since");
    const name = selection.add({ key, id: version.id, bytes: version.value_bytes }, link(key, keyLink(key)), state);
    return row([name], [size(version.value_bytes)], [written(version)]);
  };
  /** @param {VersionsPage} page */
  const rowsOf = ({ folders, versions }) => [
    ...folders.map(keyOf).map(key => row([selection.add({ key, isFolder: true }, link(key, pastLink(time, key), "folder"))], [], [])),
    ...versions.filter(version => version.value_bytes > 0 || keyOf(version) !== folder).map(fileRow),
  ];
  const first = pathOf(folder, `versions&at=${time}&delimiter=/&limit=${FOLDER_PAGE_ENTRIES}`);
  const table = await pagedTable([selection.head("Name"), "Size", "Written"], first, rowsOf, signal);
  const title = `${shown(folder.slice(parentOf(folder).length))} at ${dateToSecond(time)}`;
  const restoreAll = table && mayRestore && button("Restore this folder", () => restore([{ key: folder, isFolder: true }]));
  const tools = bar(timeForm(time, folder), restoreAll, button("Back to the present", () => (location.hash = listLink(folder))));
  const empty = element("p", { className: "empty" }, "This folder had no files at that time.");
  const caveat = element("p", { className: "soft" }, "If the bucket has not kept the version of that time, a file is missing here, or older.");
  fill(area, ...headingIn(parentOf(folder), title, above => pastLink(time, above)), selection.tools(tools), status, table ?? empty, caveat);
}

/** @param {number} time @param {string} folder */
function timeForm(time, folder) {
  const value = dateToSecond(time).replace(" ", "T");
  const input = element("input", { type: "datetime-local", step: "1", required: true, min: "1971-01-01T00:00", ariaLabel: "Time", value });
  const form = element("form", { className: "bar" }, input, element("button", { className: "primary" }, "Show"));
  form.onsubmit = event => {
    event.preventDefault();
    // The state of a second that has not ended could still change.
    location.hash = pastLink(Math.min(Date.parse(input.value) / 1000, now() - 1), folder);
  };
  return form;
}

/** Yields the versions of a time that are no longer current. @param {number} time @param {string} folder @param {AbortSignal} signal */
async function* changedSince(time, folder, signal) {
  for await (const page of pagesOf(pathOf(folder, `versions&at=${time}`), signal)) {
    const changed = /** @type {VersionsPage} */ (page).versions.filter(version => !version.current);
    yield changed.map(version => ({ key: keyOf(version), id: version.id, bytes: version.value_bytes }));
  }
}
