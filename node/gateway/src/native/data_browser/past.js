// The views of a folder or a file as it was at a past time, from which it can be downloaded and restored.

import { getJson, pathOf } from "./api.js";
import { pagesOf } from "./bulk.js";
import { bar, button, dateToSecond, element, fill, headingIn, size } from "./dom.js";
import { downloadCommand } from "./downloads.js";
import { mayWrite, showFolder } from "./folder.js";
import { folderOf, keyLink, keyOf, listLink, parentOf, pastLink, shown } from "./keys.js";
import { showPreview } from "./preview.js";
import { askToRestoreAll } from "./restores.js";
import { Selection } from "./selection.js";
import { now } from "./signing.js";
import { StoredValue } from "./value.js";
import { FOLDER_PAGE_ENTRIES, pagedTable, row, written } from "./versions.js";

/**
 * @typedef {import("./main.js").View} View
 * @typedef {import("./selection.js").Entry} Entry
 * @typedef {import("./versions.js").VersionsPage} VersionsPage
 */

/** @param {View} view @param {string} place Seconds since 1970, a slash, and the folder or key. */
export function showPast(view, place) {
  const [, digits, key] = place.match(/^(\d{1,10})\/([^]+)$/) ?? [];
  if (!key) return showFolder(view, "");
  return (key.endsWith("/") ? showPastFolder : showPastFile)(view, Number(digits), key);
}

/** @param {import("./versions.js").Version} version @returns {Entry} */
const entryOf = version => ({ key: keyOf(version), id: version.id, bytes: version.value_bytes, isCurrent: version.current });

/** @param {number} time @param {string} key */
const headingAt = (time, key) => headingIn(parentOf(key), `${shown(key.slice(parentOf(key).length))} at ${dateToSecond(time)}`, above => pastLink(time, above));

/** @param {number} time @param {string} folder @param {Entry[]} entries */
function askToGoBack(time, folder, entries) {
  const later = entries.some(entry => entry.isFolder) ? " Files that were added later stay." : "";
  const outlook = `Each file gets the value that it had at ${dateToSecond(time)}. A replaced value is kept as an old version.${later}`;
  askToRestoreAll({ entries, outlook, folder, contentOf: (inner, closed) => changedSince(time, inner, closed) });
}

/** @param {View} view @param {number} time @param {string} key */
async function showPastFile({ area, user, downloads, signal }, time, key) {
  /** @type {VersionsPage} */
  const { versions: [version] } = await getJson(pathOf(key, `history&at=${time}`), signal);
  const present = button("Back to the present", () => (location.hash = keyLink(key)));
  if (!version) return fill(area, ...headingAt(time, key), bar(present), element("p", { className: "empty" }, "No version of that time is kept."));
  const value = new StoredValue(key, version.value_bytes, user, signal, version.id);
  const preview = element("div", { className: "preview" });
  const download = button("Download", () => downloads.add(user, [entryOf(version)]), "primary");
  const restore = !version.current && mayWrite(user, key) && button("Restore", () => askToGoBack(time, folderOf(key), [entryOf(version)]));
  const facts = `${size(version.value_bytes)} · written ${written(version)} · ${version.current ? "unchanged" : "changed or deleted"} since`;
  fill(area, ...headingAt(time, key), bar(download, restore, present), element("p", { className: "soft" }, facts), preview);
  showPreview(preview, value, version.content_type);
}

/** @param {View} view @param {number} time @param {string} folder */
async function showPastFolder(view, time, folder) {
  const { area, user, place } = view;
  /** @param {Entry[]} entries */
  const restore = entries => askToGoBack(time, folder, entries);
  const mayRestore = mayWrite(user, folder);
  const selection = new Selection(place, [downloadCommand(view), mayRestore && { text: "Restore", run: restore, className: "primary" }]);
  /** @param {string} key */
  const link = (key, className = "") => element("a", { href: pastLink(time, key), className }, shown(key.slice(folder.length)) || "(no name)");
  /** @param {import("./versions.js").Version} version */
  const fileRow = version => {
    const key = keyOf(version);
    const state = !version.current && element("small", {}, "changed or deleted since");
    const name = selection.add(entryOf(version), link(key), state);
    return row([name], [size(version.value_bytes)], [written(version)]);
  };
  /** @param {VersionsPage} page */
  const rowsOf = ({ folders, versions }) => [
    ...folders.map(keyOf).map(key => row([selection.add({ key, isFolder: true }, link(key, "folder"))], [], [])),
    ...versions.filter(version => version.value_bytes > 0 || keyOf(version) !== folder).map(fileRow),
  ];
  const first = pathOf(folder, `versions&at=${time}&delimiter=/&limit=${FOLDER_PAGE_ENTRIES}`);
  const empty = element("p", { className: "empty" }, "This folder had no files at that time. Enter another time above.");
  const table = await pagedTable(view, [selection.head("Name"), "Size", "Written"], first, rowsOf, empty);
  const restoreAll = table && mayRestore && button("Restore this folder", () => restore([{ key: folder, isFolder: true }]));
  const tools = bar(timeForm(time, folder), restoreAll, button("Back to the present", () => (location.hash = listLink(folder))));
  const caveat = element("p", { className: "soft" }, "If the version of that time was removed, a file is missing here, or older.");
  fill(area, ...headingAt(time, folder), selection.tools(tools), table ?? empty, caveat);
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
    yield /** @type {VersionsPage} */ (page).versions.filter(version => !version.current).map(entryOf);
  }
}
