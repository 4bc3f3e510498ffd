// Versions of a key, with download and restore, and the deleted files of a folder.

import { getJson, hasStatus, pathOf, request } from "./api.js";
import { pagesOf } from "./bulk.js";
import { bar, button, count, date, dateToSecond, element, errorBox, fill, headingIn, openDialog, refresh, size, whileBusy } from "./dom.js";
import { mayWrite } from "./folder.js";
import { deletedLink, keyLink, keyOf, pastLink, shown } from "./keys.js";
import { askToRestoreAll } from "./restores.js";
import { Selection } from "./selection.js";
import { now } from "./signing.js";

/**
 * @typedef {import("./main.js").View} View
 * @typedef {import("./keys.js").Named & { id: string, latest: boolean, current: boolean, delete_marker: boolean,
 *   value_bytes: number, content_type: string | null, written_at: number | null, fingerprint: string | null,
 *   legal_hold: boolean, retention: { mode: string, until: number } | null }} Version
 * @typedef {{ versions: Version[], folders: import("./keys.js").Named[], next: string | null }} VersionsPage
 */

const KEY_PAGE_ENTRIES = 50;
export const FOLDER_PAGE_ENTRIES = 1000;
/** Number of new rows from which on a table waits for the next click. */
const ENOUGH_ROWS = 50;
/** Number of versions from which the row of a folder is described. */
const SAMPLE_ENTRIES = 200;
/** Age of the state that the view of the past shows first. */
const FIRST_AGE_SECONDS = 3600;

/** @param {import("./dom.js").Child[][]} cells */
export const row = (...cells) => element("tr", {}, ...cells.map(content => element("td", {}, ...content)));

/** @param {Version} version */
export const written = ({ written_at }) => (written_at === null ? "an unknown time" : dateToSecond(written_at));

/**
 * Returns a table with the first rows; null if the first page shows that there are none. Most entries of a list may give no row, so
 * it searches on in the background.
 * @param {View} view @param {import("./dom.js").Child[]} names @param {string} first Path of the first page.
 * @param {(page: VersionsPage) => HTMLTableRowElement[]} rowsOf @param {HTMLElement} [empty] The result of a search without rows.
 */
export async function pagedTable({ place, signal }, names, first, rowsOf, empty) {
  const body = element("tbody");
  const end = element("div");
  /** @type {string | null} */
  let path = first;
  let pages = 0;
  let entries = 0;
  /** Reads pages while a condition holds. Returns false after a failure. @param {() => boolean} wantsMore */
  const read = async wantsMore => {
    try {
      while (path && wantsMore()) {
        fill(end, element("p", { className: "soft" }, `Searching… ${count(entries, "version")} read`));
        /** @type {VersionsPage} */
        const page = await whileBusy(getJson(path, signal));
        body.append(...rowsOf(page));
        entries += page.versions.length;
        place.pages = Math.max(place.pages, ++pages);
        path = page.next;
      }
      fill(end, path ? bar(button("Show more", () => search())) : body.rows.length === 0 && empty);
      return true;
    } catch (error) {
      fill(end, errorBox(error), button("Try again", () => search()));
      return false;
    }
  };
  const search = (before = body.rows.length) => read(() => body.rows.length < before + ENOUGH_ROWS);
  if (await read(() => pages < place.pages)) search(0);
  signal.throwIfAborted();
  const head = element("thead", {}, element("tr", {}, ...names.map(name => element("th", { scope: "col" }, name))));
  return path || body.rows.length ? element("div", {}, element("table", {}, head, body), end) : null;
}

/** Returns null if the key has no more than a plain value. @param {View} view @param {string} key */
export async function versionsOf(view, key) {
  const { user, downloads } = view;
  /** @param {Version} version */
  const rowOf = version => {
    const { id, current, delete_marker, value_bytes } = version;
    const download = button("Download", () => downloads.add(user, [{ key, bytes: value_bytes, id }]));
    const restore = mayWrite(user, key) && button("Restore", () => askToRestore(key, version));
    return row(
      [written(version), element("small", {}, stateOf(version))],
      [delete_marker ? "deleted" : size(value_bytes)],
      [element("code", {}, id)],
      [!delete_marker && !current && bar(download, restore)],
    );
  };
  /** @param {Version} version */
  const isPlain = version => version.id === "null" && stateOf(version) === "current";
  /** @param {VersionsPage} page */
  const rowsOf = ({ versions }) => (versions.every(isPlain) ? [] : versions.map(rowOf));
  const table = await pagedTable(view, ["Written", "Size", "Id", "Actions"], pathOf(key, `history&limit=${KEY_PAGE_ENTRIES}`), rowsOf);
  return table && element("section", { className: "versions" }, element("h2", {}, "Versions"), table);
}

/** @param {Version} version */
const stateOf = ({ current, legal_hold, retention }) =>
  [current && "current", legal_hold && "legal hold", retention && `${retention.mode} until ${date(retention.until)}`]
    .filter(Boolean)
    .join(" · ");

/** @param {string} key @param {Version} version */
function askToRestore(key, version) {
  openDialog({
    title: `Restore ${shown(key)}?`,
    content: [element("p", {}, `A copy of the version of ${written(version)} becomes the current value.`)],
    submit: "Restore",
    async action(signal) {
      await request(pathOf(key, `restore&versionId=${version.id}`), { method: "PUT", signal }).catch(error => {
        throw hasStatus(error, 404) ? new Error("This version has been removed meanwhile. Reload the page.") : error;
      });
      refresh();
    },
  });
}

/** Returns the newest entry of each deleted file. @param {Version[]} versions */
const deletedAmong = versions => versions.filter(version => version.latest && !version.current);

/** @param {string} folder @param {AbortSignal} signal */
async function* deletedIn(folder, signal) {
  for await (const page of pagesOf(pathOf(folder, "versions"), signal)) yield deletedAmong(page.versions).map(marker => ({ key: keyOf(marker) }));
}

/** Fills in the number of a folder's deleted files, and their last time. @param {string} folder @param {HTMLElement[]} parts @param {AbortSignal} signal */
async function describeDeleted(folder, [number, time], signal) {
  /** @type {VersionsPage} */
  const { versions, next } = await getJson(pathOf(folder, `versions&limit=${SAMPLE_ENTRIES}`), signal);
  const deleted = deletedAmong(versions);
  if (deleted.length === 0) return fill(number, !next && "no deleted files");
  fill(number, `${next ? "at least " : ""}${count(deleted.length, "deleted file")}`);
  const last = deleted.reduce((newest, marker) => ((marker.written_at ?? 0) > (newest.written_at ?? 0) ? marker : newest));
  fill(time, written(last), next && element("small", {}, "or later"));
}

/** Also lists all folders, because one whose files are all deleted shows nowhere else. @param {View} view @param {string} folder */
export async function showDeleted(view, folder) {
  const { area, user, place, signal } = view;
  /** @param {import("./selection.js").Entry[]} entries */
  const run = entries => {
    const earlier = entries.some(entry => entry.isFolder) ? " In a folder, this includes the files that were deleted at earlier times." : "";
    askToRestoreAll({ entries, outlook: `Each deleted file gets the last value that it had.${earlier}`, folder, contentOf: deletedIn });
  };
  const selection = mayWrite(user, folder) ? new Selection(place, [{ text: "Restore", run, className: "primary" }]) : null;
  /** @param {import("./selection.js").Entry} entry @param {HTMLElement} [note] */
  const nameOf = (entry, note) => {
    const properties = entry.isFolder ? { href: deletedLink(entry.key), className: "folder" } : { href: keyLink(entry.key) };
    const link = element("a", properties, shown(entry.key.slice(folder.length)) || "(no name)");
    return selection ? [selection.add(entry, link, note)] : [link, note];
  };
  let described = Promise.resolve();
  /** @param {string} key */
  const folderRow = key => {
    const parts = [element("small"), element("span")];
    // One folder after the other. The row is usable without its figures.
    described = described.then(() => describeDeleted(key, parts, signal)).catch(() => {});
    return row(nameOf({ key, isFolder: true }, parts[0]), [parts[1]]);
  };
  /** @param {VersionsPage} page */
  const rowsOf = ({ folders, versions }) => [
    ...folders.map(keyOf).map(folderRow),
    ...deletedAmong(versions).map(marker => row(nameOf({ key: keyOf(marker) }), [written(marker)])),
  ];
  const first = pathOf(folder, `versions&delimiter=/&limit=${FOLDER_PAGE_ENTRIES}`);
  const empty = element("p", { className: "empty" }, "No deleted file of this folder is kept.");
  const table = await pagedTable(view, [selection?.head("Name") ?? "Name", "Deleted"], first, rowsOf, empty);
  const tools = bar(element("span", { className: "soft" }, "Open a file to see its versions. For the state at one time:"), pastButton(folder));
  fill(area, ...headingIn(folder, "Deleted files"), selection?.tools(tools) ?? tools, table ?? empty);
}

/** @param {string} folder */
export const pastButton = folder => button("Go back in time", () => (location.hash = pastLink(now() - FIRST_AGE_SECONDS, folder)));
