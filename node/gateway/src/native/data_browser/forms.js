// Controls and steps that the dialogs for buckets and users share: a form, perhaps a question of the node, and its warnings.

import { forPage } from "./advice.js";
import { ApiError, UnconfirmedChange, request } from "./api.js";
import { element, openDialog } from "./dom.js";

/**
 * @typedef {import("./dom.js").Child} Child
 * @typedef {() => unknown} Step Runs once the dialog before it has closed.
 */

/** @param {Record<string, string>} texts @param {string} chosen */
export const choice = (texts, chosen) =>
  element("select", {}, ...Object.entries(texts).map(([value, text]) => element("option", { value, selected: value === chosen }, text)));

/** @param {string} text @param {boolean} checked @param {string} hint */
export function checkbox(text, checked, hint) {
  const input = element("input", { type: "checkbox", checked });
  return { input, label: element("label", { className: "check" }, input, element("span", {}, text, element("small", {}, hint))) };
}

/** @param {number | null} days */
export const daysInput = (days, required = true) =>
  element("input", { type: "number", min: "1", max: "36500", required, value: String(days ?? "") });

/**
 * Returns fields that are shown, and validated, only while a condition holds.
 * @param {HTMLElement} control Its input decides. @param {() => boolean} isShown @param {Child[]} fields
 */
export function shownIf(control, isShown, ...fields) {
  const group = element("fieldset", {}, ...fields);
  const update = () => (group.hidden = group.disabled = !isShown());
  control.addEventListener("input", update);
  update();
  return group;
}

/** Returns a paragraph in which the parts between backticks are code. @param {string} text */
export const prose = (text, className = "") =>
  element("p", { className }, ...text.split("`").map((part, at) => (at % 2 ? element("code", {}, part) : part)));

/** @param {string} subject */
export const tokenAdvice = subject => [
  prose(`${subject} need the token of an administrator. Sign out, and sign in with one.`),
  prose(
    "Each node has one in the file `node-admin.token` of its data directory. With Compose, " +
      "this prints it: `docker compose exec kvnode sh -c 'cat $KVNODE_DATA_DIR/node-admin.token'`",
    "soft",
  ),
];

/**
 * Returns the answer to a change. It has a `question` if the node has changed nothing, and asks first.
 * @param {string} path @param {object} change @param {AbortSignal} [signal]
 */
export async function post(path, change, signal) {
  const headers = { "Content-Type": "application/json" };
  try {
    const answer = await request(path, { method: "POST", headers, body: JSON.stringify(change), signal });
    return await answer.json().catch(() => Promise.reject(new UnconfirmedChange()));
  } catch (error) {
    if (error instanceof ApiError && error.question) return { question: error.question };
    throw error;
  }
}

/**
 * Shows a dialog whose action returns the next step. That step also runs if the person has left meanwhile: the node has acted.
 * @param {Omit<Parameters<typeof openDialog>[0], "action"> & { action: (signal: AbortSignal) => Promise<Step> }} parts
 */
export function openStep(parts) {
  /** @param {AbortSignal} closed */
  const action = async closed => {
    const next = await parts.action(closed);
    if (closed.aborted) next();
    else closed.addEventListener("abort", next);
  };
  openDialog({ ...parts, action });
}

/** @param {string[]} warnings */
export const warningBoxes = warnings => warnings.map(text => prose(`Warning: ${forPage(text)}`, "warning"));

/** Returns the step after a change: its warnings, if it has any, and then `next`. @param {string[]} warnings @param {Step} next */
export const afterWarnings = (warnings, next) => () => {
  if (warnings.length === 0) return next();
  openDialog({ title: "Saved, with a warning", content: warningBoxes(warnings) }).addEventListener("abort", next);
};
