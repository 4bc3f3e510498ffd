// Versions of a key, with download and restore, and the deleted files of a folder.

import { getJson, hasStatus, pathOf, request } from "./api.js";
import { bar, button, date, dateToSecond, element, errorBox, fill, headingIn, openDialog, refresh, size, whileBusy } from "./dom.js";
import { mayWrite } from "./folder.js";
import { deletedLink, keyLink, keyOf, pastLink, shown } from "./keys.js";
import { askToRestoreAll } from "./restores.js";
import { Selection } from "./selection.js";
import { now } from "./signing.js";
import { StoredValue, save } from "./value.js";

/**
 * @typedef {import("./main.js").View} View
 * @typedef {import("./keys.js").Named & { id: string, latest: boolean, current: boolean, delete_marker: boolean,
 *   value_bytes: number, content_type: string | null, written_at: number | null, fingerprint: string | null,
 *   legal_hold: boolean, retention: { mode: string, until: number } | null }} Version
 * @typedef {{ versions: Version[], folders: import("./keys.js").Named[], next: string | null }} VersionsPage
 */

const KEY_PAGE_ENTRIES = 50;
export const FOLDER_PAGE_ENTRIES = 1000;
/** Maximum number of pages that one click searches for a row. */
const PAGES_MAX = 10;
/** Age of the state that the view of the past shows first. */
const FIRST_AGE_SECONDS = 3600;

/** @param {import("./dom.js").Child[][]} cells */
export const row = (...cells) => element("tr", {}, ...cells.map(content => element("td", {}, ...content)));

/** @param {Version} version */
export const written = ({ written_at }) => (written_at === null ? "an unknown time" : dateToSecond(written_at));

/**
 * Returns a table with the first rows, and a button for more; null if the list has none.
 * @param {import("./dom.js").Child[]} names @param {string} first Path of the first page.
 * @param {(page: VersionsPage) => HTMLTableRowElement[]} rowsOf @param {AbortSignal} signal
 */
export async function pagedTable(names, first, rowsOf, signal) {
  const body = element("tbody");
  const end = element("div");
  /** @type {string | null} */
  let path = first;
  const load = async () => {
    const before = body.rows.length;
    fill(end);
    try {
      for (let pages = 0; path && pages < PAGES_MAX && body.rows.length === before; pages++) {
        /** @type {VersionsPage} */
        const page = await whileBusy(getJson(path, signal));
        body.append(...rowsOf(page));
        path = page.next;
      }
      fill(end, path && bar(button("Show more", load)));
    } catch (error) {
      fill(end, errorBox(error), button("Try again", load));
    }
  };
  await load();
  signal.throwIfAborted();
  const head = element("thead", {}, element("tr", {}, ...names.map(name => element("th", { scope: "col" }, name))));
  return path || body.rows.length ? element("div", {}, element("table", {}, head, body), end) : null;
}

/** Returns null if the key has no more than a plain value. @param {View} view @param {string} key */
export async function versionsOf({ user, signal }, key) {
  const status = element("div", { role: "status" });
  /** @param {Version} version */
  const rowOf = version => {
    const { id, current, delete_marker, value_bytes } = version;
    const value = new StoredValue(key, value_bytes, user, signal, id);
    const download = button("Download", () => save([value], download, status));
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
  const table = await pagedTable(["Written", "Size", "Id", "Actions"], pathOf(key, `history&limit=${KEY_PAGE_ENTRIES}`), rowsOf, signal);
  return table && element("section", { className: "versions" }, element("h2", {}, "Versions"), status, table);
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

/** Also lists all folders, because one whose files are all deleted shows nowhere else. @param {View} view @param {string} folder */
export async function showDeleted({ area, user, signal }, folder) {
  /** @param {import("./selection.js").Entry[]} entries */
  const run = entries => askToRestoreAll({ entries, outlook: "Each gets the last value that it had.", folder });
  const selection = mayWrite(user, folder) ? new Selection([{ text: "Restore", run, className: "primary" }]) : null;
  /** @param {string} key */
  const nameOf = key => selection?.add({ key }, link(key, keyLink(key))) ?? link(key, keyLink(key));
  /** @param {string} key @param {string} href */
  const link = (key, href, className = "") => element("a", { href, className }, shown(key.slice(folder.length)) || "(no name)");
  /** @param {VersionsPage} page */
  const rowsOf = ({ folders, versions }) => [
    ...folders.map(keyOf).map(name => row([link(name, deletedLink(name), "folder")], [])),
    ...versions
      .filter(version => version.latest && !version.current)
      .map(marker => row([nameOf(keyOf(marker))], [written(marker)])),
  ];
  const table = await pagedTable([selection?.head("Name") ?? "Name", "Deleted"], pathOf(folder, `versions&delimiter=/&limit=${FOLDER_PAGE_ENTRIES}`), rowsOf, signal);
  const tools = bar(element("span", { className: "soft" }, "Open a file to see its versions. For a whole folder, choose a time before its delete:"), pastButton(folder));
  const empty = element("p", { className: "empty" }, "No deleted file of this folder is kept.");
  fill(area, ...headingIn(folder, "Deleted files"), selection?.tools(tools) ?? tools, table ?? empty);
}

/** @param {string} folder */
export const pastButton = folder => button("Go back in time", () => (location.hash = pastLink(now() - FIRST_AGE_SECONDS, folder)));
