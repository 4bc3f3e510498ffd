// Elements, dialogs and texts that all views use. No text ever becomes markup.

import { UnconfirmedChange } from "./api.js";
import { folderOf, listLink, shown } from "./keys.js";

/** @typedef {Node | string | false | null | undefined} Child */

/** @param {Child[]} children */
const present = children => children.flatMap(child => (child ? [child] : []));

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Partial<HTMLElementTagNameMap[NoInfer<Tag>]>} properties
 * @param {Child[]} children
 * @returns {HTMLElementTagNameMap[NoInfer<Tag>]}
 */
export function element(tag, properties = {}, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...present(children));
  return made;
}

/** @param {Element} parent @param {Child[]} children */
export const fill = (parent, ...children) => parent.replaceChildren(...present(children));

/** @param {string} id */
export const byId = id => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {string} text @param {() => unknown} onclick */
export const button = (text, onclick, className = "") => element("button", { type: "button", onclick, className }, text);

/** @param {Child[]} children */
export const bar = (...children) => element("div", { className: "bar" }, ...children);

/** @param {unknown} error */
export const errorBox = error =>
  element("p", { className: "error", role: "alert" }, error instanceof Error ? error.message : String(error));

/** Returns an input below its label. @param {string} label @param {HTMLElement} input @param {Child} [hint] */
export const field = (label, input, hint) => element("label", { className: "field" }, element("span", {}, label), input, hint && element("small", {}, hint));

/** Returns a text with a button that copies it. @param {string} label @param {string} value */
export function copyField(label, value) {
  const input = element("input", { readOnly: true, ariaLabel: label, value });
  input.onfocus = () => input.select();
  const copy = button("Copy", () => {
    input.select();
    // `navigator.clipboard` exists only with HTTPS or on localhost.
    if (document.execCommand("copy")) fill(copy, "Copied");
    copy.focus();
  });
  return bar(input, copy);
}

/** Number of entries that a list names. */
const NAMED_MAX = 8;

/** Returns list items that name the first entries, and count the rest. @template T @param {T[]} entries @param {(entry: T, at: number) => string} textOf */
export function firstOf(entries, textOf) {
  const rest = entries.length > NAMED_MAX ? [`and ${(entries.length - NAMED_MAX).toLocaleString("en-US")} more`] : [];
  return [...entries.slice(0, NAMED_MAX).map(textOf), ...rest].map(text => element("li", {}, text));
}

/** Time after which the page says that it waits, in milliseconds. */
const PATIENCE_MS = 400;
/** Number of tasks that have taken longer. */
let slowTasks = 0;

/** Shows a sign while a task is slow. @template T @param {Promise<T>} task */
export async function whileBusy(task) {
  /** @param {number} more */
  const note = more => fill(byId("busy"), (slowTasks += more) > 0 && "Waiting for the node…");
  let isSlow = false;
  const timer = setTimeout(() => {
    isSlow = true;
    note(1);
  }, PATIENCE_MS);
  try {
    return await task;
  } finally {
    clearTimeout(timer);
    if (isSlow) note(-1);
  }
}

/** Returns links to the folders above a view, and its heading. @param {string} parent @param {string} title */
export function headingIn(parent, title, linkOf = listLink) {
  const path = element("nav", { ariaLabel: "Folders above" }, element("a", { href: listLink("") }, "Buckets"));
  let folder = "";
  for (const name of folderOf(parent).split("/").slice(0, -1)) {
    folder += `${name}/`;
    path.append(" / ", element("a", { href: linkOf(folder) }, shown(name) || "(no name)"));
  }
  return [path, heading(title)];
}

/** @param {string} title */
export function heading(title) {
  document.title = `${title} · kvnode`;
  return element("h1", { tabIndex: -1 }, title);
}

/**
 * Shows a dialog. Its submit button runs `action`, which closes the dialog unless it fails. Closing aborts the signal.
 * With `isShownOnce`, only its button closes it.
 * @param {{ title: string, content: Child[], submit?: string, isDanger?: boolean, isShownOnce?: boolean,
 *   action?: (signal: AbortSignal) => Promise<void> }} parts
 */
export function openDialog({ title, content, submit, isDanger = false, isShownOnce = false, action }) {
  const closed = new AbortController();
  const failure = element("div");
  const cancel = button(submit ? "Cancel" : "Close", () => dialog.close());
  const confirm = element("button", { className: isDanger ? "danger" : "primary", hidden: !submit, disabled: !submit }, submit);
  const top = element("h2", {}, title);
  const form = element("form", {}, top, ...content, failure, bar(cancel, confirm));
  const dialog = element("dialog", { ariaLabel: title }, form);
  if (isShownOnce) {
    // A browser closes the dialog at the second Escape, even if `cancel` is prevented.
    addEventListener("keydown", event => event.key === "Escape" && event.preventDefault(), { signal: closed.signal });
    dialog.oncancel = event => event.preventDefault();
    addEventListener("beforeunload", event => event.preventDefault(), { signal: closed.signal });
  }
  dialog.onclose = () => {
    closed.abort();
    dialog.remove();
  };
  form.onsubmit = async event => {
    event.preventDefault();
    confirm.disabled = true;
    try {
      fill(failure);
      if (action) await whileBusy(action(closed.signal));
      dialog.close();
    } catch (error) {
      fill(failure, errorBox(error));
      confirm.disabled = false;
      cancel.focus();
      // A request that was cut may have changed something, too.
      if (error instanceof UnconfirmedChange || closed.signal.aborted) refresh();
    }
  };
  // After the Back button, a question would concern a view that is gone. Running changes and results stay.
  addEventListener("hashchange", () => submit && !confirm.disabled && dialog.close(), { signal: closed.signal });
  document.body.append(dialog);
  dialog.showModal();
  // A repeated Enter must not dismiss a result unread.
  if (!submit && document.activeElement === cancel) Object.assign(top, { tabIndex: -1 }).focus();
  return closed.signal;
}

/** Shows the current view again, after a change of the data. */
export const refresh = () => dispatchEvent(new Event("refresh"));

/** @param {number} number @param {string} noun */
export const count = (number, noun) => `${number.toLocaleString("en-US")} ${noun}${number === 1 ? "" : "s"}`;

/** @param {number} bytes */
export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = units.findIndex((_, at) => bytes / 1024 ** at < 999.5 || at === units.length - 1);
  const number = bytes / 1024 ** power;
  return `${Number(number.toFixed(number < 10 ? 1 : 0))} ${units[power]}`;
}

/** Returns a local time such as 2026-12-31 23:59. @param {number} seconds */
export const date = seconds => dateToSecond(seconds).slice(0, -3);

/** @param {number} seconds */
export const dateToSecond = seconds => new Date(1000 * seconds).toLocaleString("sv");
