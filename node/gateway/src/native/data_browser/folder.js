// The view of a folder: its entries page by page, a search by prefix, and what changes the folder.

import { getJson, hasStatus, isSigned, pathOf, request } from "./api.js";
import { askForBucket } from "./bucket-forms.js";
import { describeBuckets, versioningOf } from "./buckets.js";
import { askToDeleteFolder, askToDeleteSelected } from "./deletes.js";
import { bar, button, date, element, errorBox, fill, heading, headingIn, openDialog, size, whileBusy } from "./dom.js";
import { downloadCommand } from "./downloads.js";
import { deletedLink, folderOf, keyLink, keyOf, keyOfText, listLink, parentOf, settingsLink, shown } from "./keys.js";
import { Selection } from "./selection.js";
import { pastButton } from "./versions.js";

/** @typedef {import("./main.js").View} View */

const PAGE_ENTRIES = 200;
/** Time after the last keystroke at which a search begins, in milliseconds. */
const SEARCH_DELAY = 200;

/** Entries of one folder. */
class Listing {
  #view;
  #folder;
  #rows = element("tbody");
  #end = element("div");
  #search = new AbortController();
  /** The rows of folders, by their keys. @type {Map<string, HTMLTableRowElement>} */
  #folderRows = new Map();
  /** Number of pages that the rows come from. */
  #pages = 0;
  /** Only in the list of buckets. */
  #buckets;
  #selection;

  /** @param {View} view @param {string} folder @param {Selection | null} selection */
  constructor(view, folder, selection) {
    this.#selection = selection;
    this.#view = view;
    this.#folder = folder;
    this.#buckets = folder ? null : describeBuckets(view);
  }

  get elements() {
    const names = [this.#selection?.head("Name") ?? "Name", "Size", this.#folder ? "Written" : "Objects"].map(name => element("th", { scope: "col" }, name));
    return [element("table", {}, element("thead", {}, element("tr", {}, ...names)), this.#rows), this.#end];
  }

  /** Shows the first entries with this prefix, or as many as this place had before. @param {string} prefix */
  async show(prefix) {
    this.#search.abort();
    this.#search = new AbortController();
    const allowed = this.#view.user.prefixes.map(keyOf);
    if (allowed.length === 0 || allowed.some(own => prefix.startsWith(own))) {
      return this.#load(pathOf(prefix, `list&delimiter=/&limit=${PAGE_ENTRIES}`), prefix, true);
    }
    this.#clear();
    fill(this.#rows, ...allowed.filter(own => own.startsWith(prefix)).map(own => this.#folderRow(own)));
    const note = this.#rows.rows.length ? "You may use only these prefixes." : "You may not use the keys here.";
    fill(this.#end, element("p", { className: "soft" }, note));
  }

  /** @param {string} path @param {string} prefix @param {boolean} isFirst @returns {Promise<void>} */
  async #load(path, prefix, isFirst) {
    const signal = AbortSignal.any([this.#view.signal, this.#search.signal]);
    fill(this.#end);
    try {
      /** @type {import("./api.js").Page} */
      const { folders = [], items, next } = await whileBusy(getJson(path, signal));
      if (isFirst) this.#clear();
      // An empty value with the name of the folder only marks it.
      const files = items.filter(item => item.value_bytes > 0 || keyOf(item) !== this.#folder);
      this.#rows.append(...folders.map(keyOf).map(name => this.#folderRow(name)), ...files.map(item => this.#fileRow(item)));
      const { place } = this.#view;
      place.pages = Math.max(place.pages, ++this.#pages);
      this.#addEmptyBuckets(prefix, next ? [...folders, ...items].map(keyOf) : null, signal);
      if (next && this.#pages < place.pages) return this.#load(next, prefix, false);
      const showMore = async (/** @type {string} */ rest) => {
        const before = this.#rows.rows.length;
        await this.#load(rest, prefix, false);
        this.#rows.rows[before]?.querySelector("a")?.focus();
      };
      const more = next && bar(button("Show more", () => showMore(next)));
      fill(this.#end, more, !more && !this.#rows.rows.length && element("p", { className: "empty" }, this.#emptyText(prefix)));
    } catch (error) {
      if (signal.aborted) return;
      if (isFirst) this.#clear();
      fill(this.#end, errorBox(error), button("Try again", () => this.#load(path, prefix, isFirst)));
    }
  }

  /**
   * Adds the buckets that have settings, but no key. They may still keep deleted files.
   * @param {string} prefix @param {string[] | null} listed The names of a page, unless it is the last one. @param {AbortSignal} signal
   */
  async #addEmptyBuckets(prefix, listed, signal) {
    for (const name of (await this.#buckets?.names) ?? []) {
      const isReached = listed?.some(other => name < other) ?? true;
      if (signal.aborted || !isReached || !name.startsWith(prefix) || this.#folderRows.has(name)) continue;
      const [following] = Array.from(this.#folderRows.keys()).filter(other => other > name).sort();
      this.#rows.insertBefore(this.#folderRow(name), this.#folderRows.get(following) ?? null);
      this.#end.querySelector(".empty")?.remove();
    }
  }

  #clear() {
    fill(this.#rows);
    this.#folderRows.clear();
    this.#pages = 0;
    this.#selection?.reset();
  }

  /** @param {string} prefix */
  #emptyText(prefix) {
    if (prefix !== this.#folder) return "No name begins like this.";
    if (!mayWrite(this.#view.user, prefix)) return "There is nothing here.";
    return prefix ? "This folder is empty. Drop files or folders here to upload them." : "There are no keys yet.";
  }

  /** @param {string} name */
  #folderRow(name) {
    const text = shown(name.slice(this.#folder.length)) + (name.endsWith("/") ? "" : "…");
    const link = element("a", { href: listLink(name), className: "folder" }, text);
    const cell = this.#selection?.add({ key: name, isFolder: true }, link) ?? link;
    const row = element("tr", {}, element("td", {}, cell), element("td"), element("td"));
    this.#folderRows.set(name, row);
    this.#buckets?.describe(name, row);
    return row;
  }

  /** @param {import("./api.js").Item} item */
  #fileRow(item) {
    const key = keyOf(item);
    const link = element("a", { href: keyLink(key) }, shown(key.slice(this.#folder.length)) || "(no name)");
    const expiry = item.expires_at !== null && element("small", {}, `expires ${date(item.expires_at)}`);
    const written = this.#folder && item.written_at !== null && date(item.written_at);
    if (item.public) link.append(" ", element("span", { className: "badge" }, "public"));
    const cell = this.#selection?.add({ key, bytes: item.value_bytes, revision: item.revision }, link, expiry);
    const cells = [cell ? [cell] : [link, expiry], [size(item.value_bytes)], [written]];
    return element("tr", {}, ...cells.map(content => element("td", {}, ...content)));
  }
}

/** @param {import("./api.js").User} user @param {string} key */
const mayRead = ({ prefixes }, key) => prefixes.length === 0 || prefixes.some(own => key.startsWith(keyOf(own)));

/** @param {import("./api.js").User} user @param {string} key */
export const mayWrite = (user, key) => user.grants.some(({ role, prefix }) => role !== "read" && (!prefix || key.startsWith(keyOf(prefix))));

/** @param {View} view @param {string} prefix A folder, and perhaps the start of the names in it. */
export async function showFolder(view, prefix) {
  const folder = folderOf(prefix);
  /** @param {import("./selection.js").Entry[]} entries @returns {void} */
  const run = entries => askToDeleteSelected(entries, versioning);
  const commands = [downloadCommand(view), mayWrite(view.user, prefix) && { text: "Delete", run, className: "danger" }];
  const selection = folder ? new Selection(view.place, commands) : null;
  const listing = new Listing(view, folder, selection);
  const [versioning] = await Promise.all([versioningOf(folder, view.signal), listing.show(prefix)]);
  view.signal.throwIfAborted();
  const name = shown(folder.slice(parentOf(folder).length));
  const top = folder ? headingIn(parentOf(folder), name) : [element("nav"), heading("Buckets")];
  const tools = mayWrite(view.user, folder) ? toolsOf(view, folder) : [];
  const hasPast = versioning && mayRead(view.user, folder);
  const deleted = hasPast && button("Deleted files", () => (location.hash = deletedLink(folder)));
  const settings = folder && !parentOf(folder) && mayRead(view.user, folder) && button("Settings", () => (location.hash = settingsLink(folder)));
  const removal = parentOf(folder) ? "Delete folder" : "Delete all keys";
  const remove = folder && tools.length > 0 && button(removal, () => askToDeleteFolder(folder, versioning), "danger");
  const search = searchField(view, prefix, listing);
  const all = bar(search, ...tools, deleted, hasPast && pastButton(folder), settings, remove);
  const focused = document.activeElement;
  fill(view.area, ...top, selection?.tools(all) ?? all, ...listing.elements);
  if (tools.length) view.uploads.acceptDrops(folder, all);
  if (view.isRedraw && focused instanceof HTMLInputElement && focused.type === "search") continueSearch(search, focused.value);
}

/** Takes over what the person was typing when the view was drawn again. @param {HTMLInputElement} field @param {string} typed */
function continueSearch(field, typed) {
  field.focus();
  if (field.value === typed) return;
  field.value = typed;
  field.dispatchEvent(new Event("input"));
}

/** @param {View} view @param {string} prefix @param {Listing} listing */
function searchField({ place, signal }, prefix, listing) {
  const folder = folderOf(prefix);
  const label = "Search by the start of a name";
  const value = shown(prefix.slice(folder.length));
  const field = element("input", { type: "search", placeholder: "Name begins with…", ariaLabel: label, autocapitalize: "none", value });
  let timer = 0;
  field.oninput = () => {
    clearTimeout(timer);
    timer = setTimeout(() => {
      if (signal.aborted) return;
      const wanted = folder + keyOfText(field.value);
      history.replaceState(history.state, "", listLink(wanted));
      place.pages = 1;
      listing.show(wanted);
    }, SEARCH_DELAY);
  };
  return field;
}

/** @param {View} view @param {string} folder */
function toolsOf({ uploads, user }, folder) {
  /** @param {string} text @param {boolean} webkitdirectory */
  const picker = (text, webkitdirectory) => {
    const input = element("input", { type: "file", multiple: true, webkitdirectory, hidden: true });
    input.onchange = () => {
      uploads.add(folder, Array.from(input.files ?? []));
      input.value = "";
    };
    return [button(text, () => input.click(), webkitdirectory || !folder ? "" : "primary"), input];
  };
  return [
    // S3 has no files outside of buckets.
    ...(folder || !isSigned() ? picker("Upload files", false) : []),
    ...picker("Upload folder", true),
    folder ? button("New folder", () => askForName(folder)) : button("New bucket", () => askForBucket(user), "primary"),
  ];
}

/** @param {string} parent */
function askForName(parent) {
  const name = element("input", { ariaLabel: "Name", required: true, autocapitalize: "none" });
  const rule = "The name must have no slash, and cannot be . or .. alone.";
  Object.assign(name, { pattern: "(?!\\.\\.?$)[^\\/]+", title: rule });
  openDialog({
    title: "New folder",
    content: [bar(name), element("p", { className: "soft" }, rule)],
    submit: "Create",
    async action(signal) {
      const folder = `${parent}${keyOfText(name.value)}/`;
      await request(pathOf(folder), { method: "PUT", headers: { "If-None-Match": "*" }, signal }).catch(error => {
        if (!hasStatus(error, 412)) throw error;
      });
      location.hash = listLink(folder);
    },
  });
}
