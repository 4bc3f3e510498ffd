// Check boxes for the rows of a table, and a bar with what can be done with the selected ones.

import { bar, button, element, fill } from "./dom.js";
import { shown } from "./keys.js";

/**
 * A file or a folder. A file has the revision or the id that the person has seen, and `isCurrent` if this version was its value then.
 * @typedef {{ key: string, isFolder?: boolean, bytes?: number, revision?: string, id?: string, isCurrent?: boolean }} Entry
 * @typedef {{ text: string, run: (entries: Entry[]) => unknown, className?: string, needsFiles?: boolean }} Command
 */

/** A row stays selected only while it shows the same value. @param {Entry} entry */
const identityOf = ({ key, revision, id }) => `${revision ?? id ?? ""} ${key}`;

export class Selection {
  /** @type {Map<HTMLInputElement, Entry>} */
  #entries = new Map();
  #all = element("input", { type: "checkbox", ariaLabel: "Select all that is shown" });
  #count = element("span", { role: "status" });
  #bar;
  #forFiles;
  #place;
  /** False while the view still reads the rows that it had before. */
  #isShown = false;

  /** @param {import("./main.js").Place} place @param {(Command | false)[]} commands */
  constructor(place, commands) {
    this.#place = place;
    const offered = commands.filter(command => command !== false);
    const buttons = offered.map(({ text, run, className }) => button(text, () => void run(this.#selected()), className));
    this.#forFiles = buttons.filter((_, at) => offered[at].needsFiles);
    const clear = () => {
      this.#selectAll(false);
      this.#all.focus();
    };
    this.#bar = bar(this.#count, ...buttons, button("Clear", clear));
    this.#bar.classList.add("selected");
    this.#all.onchange = () => this.#selectAll(this.#all.checked);
    this.#show();
  }

  /** Returns the tools of a view. While anything is selected, the commands take their place. @param {HTMLElement} others */
  tools(others) {
    this.#isShown = true;
    this.#show();
    return element("div", { className: "tools" }, others, this.#bar);
  }

  /** Returns the head of the first column. @param {string} text */
  head(text) {
    return element("div", { className: "pick" }, element("label", {}, this.#all), text);
  }

  /** Returns the first cell of a row. @param {Entry} entry @param {import("./dom.js").Child[]} content */
  add(entry, ...content) {
    const box = element("input", { type: "checkbox", ariaLabel: `Select ${shown(entry.key)}`, onchange: () => this.#show() });
    box.checked = this.#place.selected.has(identityOf(entry));
    this.#entries.set(box, entry);
    // Once the view is shown, no new row is selected.
    Object.assign(this.#all, { indeterminate: !this.#bar.hidden, checked: false, disabled: false });
    return element("div", { className: "pick" }, element("label", {}, box), element("div", {}, ...content));
  }

  /** Forgets all rows, so that no command reaches one that is no longer shown. */
  reset() {
    this.#entries.clear();
    this.#show();
  }

  #selected() {
    return Array.from(this.#entries).flatMap(([box, entry]) => (box.checked ? [entry] : []));
  }

  /** @param {boolean} checked */
  #selectAll(checked) {
    for (const box of this.#entries.keys()) box.checked = checked;
    this.#show();
  }

  #show() {
    const selected = this.#selected();
    if (this.#isShown) this.#place.selected = new Set(selected.map(identityOf));
    const checked = selected.length > 0 && selected.length === this.#entries.size;
    Object.assign(this.#all, { checked, indeterminate: selected.length > 0 && !checked, disabled: this.#entries.size === 0 });
    const hasFolder = selected.some(entry => entry.isFolder);
    for (const command of this.#forFiles) command.disabled = hasFolder;
    fill(this.#count, `${selected.length} selected`, hasFolder && this.#forFiles.length > 0 && element("small", {}, " · folders cannot be downloaded"));
    this.#bar.hidden = selected.length === 0;
  }
}
