// Settings of a bucket in words.

import { count, size } from "./dom.js";
import { keyOfText, shown } from "./keys.js";

/**
 * @typedef {{ id: string, enabled: boolean, prefix: string, tags: Record<string, string>, bytes_above: number | null,
 *   bytes_below: number | null, days: number | null, date: number | null, removes_markers: boolean, upload_days: number | null,
 *   noncurrent_days: number | null, noncurrent_versions: number | null }} Rule
 * @typedef {{ name: string, public_reads: string[], public_lists: string[], origins: string[], rules: Rule[], paused: boolean,
 *   quota_bytes: number | null, used_bytes: number | null, versioning: "enabled" | "suspended" | null, object_lock: boolean,
 *   default_retention: string | null, policy_ignored: boolean, public_off: boolean, acls: boolean, block: string[],
 *   listable_by_acl: boolean, pins_versioning: boolean, pins_block: boolean }} Settings
 */

/** Number of grants or rules from which on a summary only counts them. */
const MANY = 4;

/** @param {string} text */
const capital = text => text.charAt(0).toUpperCase() + text.slice(1);

/** @param {string} prefix */
export function filesWith(prefix) {
  if (!prefix) return "all files";
  return `${prefix.endsWith("/") ? "files in" : "files whose names begin with"} ${shown(keyOfText(prefix))}`;
}

/** @param {string} pattern A name, or a prefix with a `*`. */
const filesLike = pattern => (pattern.endsWith("*") ? filesWith(pattern.slice(0, -1)) : `the file ${shown(keyOfText(pattern))}`);

/** @param {string} pattern */
export const readInWords = pattern => `Anyone can read ${filesLike(pattern)}`;

/** A list with an exact prefix also shows all longer names. @param {string} pattern */
export const listInWords = pattern => `Anyone can list ${filesWith(pattern.replace(/\*$/, ""))}`;

export const ACLS_IN_WORDS = "Writers can make single files public";

/** Returns true if the block of public access takes the effect from ACLs. @param {Settings} settings */
export const ignoresAcls = ({ block, public_off, policy_ignored }) => public_off || policy_ignored || block.includes("IgnorePublicAcls");

/** @param {Settings} settings */
export const ignoresPolicy = ({ policy_ignored, public_off }) => public_off || policy_ignored;

/** @param {Rule} rule */
export const deletesFiles = rule => rule.days !== null || rule.date !== null;

/** @param {Rule} rule */
function selectionOf({ prefix, tags, bytes_above, bytes_below }) {
  const conditions = [
    ...Object.entries(tags).map(([key, value]) => `with the tag ${shown(keyOfText(`${key}=${value}`))}`),
    bytes_above !== null && `above ${size(bytes_above)}`,
    bytes_below !== null && `below ${size(bytes_below)}`,
  ].filter(Boolean);
  return [prefix || conditions.length === 0 ? filesWith(prefix) : "files", ...conditions].join(" ");
}

/** @param {Rule} rule */
export const selectsAll = rule => selectionOf(rule) === filesWith("");

/** @param {Rule} rule */
export function ruleInWords(rule) {
  const { days, date, noncurrent_days: oldDays, noncurrent_versions: kept, upload_days: uploadDays } = rule;
  const files = selectionOf(rule);
  const of = selectsAll(rule) ? "" : ` of ${files}`;
  const actions = [
    days !== null && `${files} expire after ${count(days, "day")}`,
    date !== null && `${files} expire from ${new Date(1000 * date).toISOString().slice(0, 10)} on`,
    oldDays !== null &&
      `old versions${of} expire${oldDays ? ` after ${count(oldDays, "day")}` : ""}${kept ? `, except the newest ${kept}` : ""}`,
    uploadDays !== null && `unfinished uploads${of} end after ${count(uploadDays, "day")}`,
  ].filter(Boolean);
  const rest = rule.removes_markers ? `delete markers${of} expire once they are alone` : `nothing${of} expires`;
  return capital(actions.join("; ") || rest) + (rule.enabled ? "" : " (disabled)");
}

/** @param {Settings} settings */
export function versionsInWords({ versioning }) {
  if (versioning === null) return "Keeps no old versions";
  return versioning === "enabled" ? "Keeps old versions" : "Keeps no further versions";
}

/** Returns one line for the list of buckets. @param {Settings} settings */
export function summaryOf(settings) {
  const { public_reads, public_lists, origins, paused, quota_bytes, versioning, object_lock } = settings;
  const grants = ignoresPolicy(settings) ? [] : [...public_reads.map(readInWords), ...public_lists.map(listInWords)];
  const rules = settings.rules.filter(rule => rule.enabled);
  return [
    ...(grants.length < MANY ? grants : ["Partly public"]),
    settings.listable_by_acl && !ignoresAcls(settings) && listInWords("*"),
    settings.acls && !ignoresAcls(settings) && ACLS_IN_WORDS,
    quota_bytes !== null && `Quota of ${size(quota_bytes)}`,
    versioning && versionsInWords(settings),
    object_lock && "Object lock",
    ...(rules.length < MANY ? rules.map(ruleInWords) : [`${rules.length} rules for expiry`]),
    paused && "Expiry is paused",
    origins.length > 0 && `Allows ${origins.includes("*") ? "all web sites" : count(new Set(origins).size, "web site")}`,
  ]
    .filter(Boolean)
    .join(" · ");
}
