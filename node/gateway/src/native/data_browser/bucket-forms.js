// Dialogs that create a bucket, and that change its settings. The node checks each change, and asks before one that deletes.

import { UnconfirmedChange, hasStatus, pathOf } from "./api.js";
import { sizeOf } from "./buckets.js";
import { bar, count, element, errorBox, field, fill, openDialog, refresh, size, whileBusy } from "./dom.js";
import { afterWarnings, checkbox, choice, daysInput, openStep, post, prose, shownIf, warningBoxes } from "./forms.js";
import { keyOfText, listLink } from "./keys.js";
import { now } from "./signing.js";
import { ACLS_IN_WORDS, filesWith, listInWords, readInWords, ruleInWords, selectsAll } from "./words.js";

/**
 * @typedef {import("./dom.js").Child} Child
 * @typedef {import("./forms.js").Step} Step
 * @typedef {{ bucket: import("./words.js").Settings, basis: string, retention: { mode: string, days: number } | null,
 *   retention_max_seconds: number | null }} Shown The settings that the person sees.
 * @typedef {{ content: Child[], change: () => object, doubt?: (signal: AbortSignal) => Promise<string | false> }} Fields
 *   `doubt` returns a reason to ask before the change is sent.
 * @typedef {{ count: number, bytes: number, read: number, complete: boolean }} Due
 * @typedef {{ due_objects?: Due, due_versions?: Due, ended_reads?: string[], ended_lists?: string[],
 *   ended_rules?: import("./words.js").Rule[], rewrites_policy?: boolean, ends_acls?: boolean, doubts?: string[] }} Question
 */

const DAY_SECONDS = 86_400;
const USUAL_DAYS = 30;
/** Length of a lock above which the page asks first. */
const USUAL_LOCK_DAYS_MAX = 366;
const UNITS = ["MiB", "GiB", "TiB"];

/** @param {(files: string) => string} outlook Says what will happen to the chosen files. @param {Record<string, string>} [more] Further choices. */
function prefixFields(outlook, more) {
  const scope = choice({ folder: "One folder", all: "The whole bucket", ...more }, "folder");
  const folder = element("input", { required: true, autocapitalize: "none", placeholder: "images/" });
  // Without its slash, the folder `tmp` would include `tmp-important/`.
  const prefix = () => (scope.value === "all" ? "*" : folder.value.replace(/(?<![/*])$/, "/"));
  const status = element("p", { role: "status" });
  scope.oninput = folder.oninput = () => fill(status, (scope.value === "all" || folder.value) && outlook(filesWith(prefix().replace(/\*$/, ""))));
  const named = shownIf(scope, () => scope.value === "folder", field("Folder", folder, "Without the name of the bucket."));
  return { scope, prefix, content: [field("Files", scope), named], status };
}

/** @returns {Fields} */
export function publicFields() {
  const outlook = (/** @type {string} */ files) => `Anyone will be able to read ${files}, without a key.`;
  const { scope, prefix, content, status } = prefixFields(outlook, { acls: "Allow public files one by one" });
  const listable = checkbox("Also let anyone list them", false, "Otherwise a reader must know the name of a file.");
  const byAcls = () => scope.value === "acls";
  const acls = "Each writer can then make a file public with an S3 client, by the ACL `public-read`, as Strapi and Ghost do.";
  return {
    content: [...content, shownIf(scope, () => !byAcls(), listable.label, status), shownIf(scope, byAcls, prose(acls))],
    change: () => (byAcls() ? { allow_acls: true } : { public: prefix(), listable: listable.input.checked }),
  };
}

/** Returns a form that only explains a change. @param {string} text @param {object} change @returns {Fields} */
export const explained = (text, change) => ({ content: [prose(text)], change: () => change });

/** @returns {Fields} */
export function expiryFields() {
  const { prefix, content, status } = prefixFields(files => `The node will delete ${files}, old and new ones, once they have this age.`);
  const days = daysInput(USUAL_DAYS);
  return {
    content: [...content, field("Days after the last write", days), status],
    change: () => ({ expire: prefix(), days: days.valueAsNumber }),
  };
}

/** @param {Shown | null} shown */
export function versionFields(shown) {
  const { versioning = null, object_lock = false, rules = [] } = shown?.bucket ?? {};
  const present = rules.find(rule => rule.enabled && rule.noncurrent_days !== null && selectsAll(rule));
  const kept = { days: "Keep them for some days", forever: "Keep them forever" };
  const off = versioning ? "Keep no further ones" : "Keep none";
  const time = choice(object_lock ? kept : { off, ...kept }, versioning !== "enabled" ? "off" : present ? "days" : "forever");
  const days = daysInput(present?.noncurrent_days || USUAL_DAYS);
  const suspension = "Existing versions stay. A put or a delete then destroys the value, unless it was written while versions were kept.";
  return {
    time,
    content: [
      field("Old versions", time, "They let you restore overwritten and deleted files."),
      shownIf(time, () => time.value === "days", field("Days to keep them", days)),
      shownIf(time, () => time.value === "off" && versioning === "enabled", prose(suspension, "warning")),
    ],
    change: () => ({ keep_versions: time.value === "days" ? days.valueAsNumber : time.value }),
  };
}

/** Sends only what the person has changed: a retention may be in years, and a limit in hours. @param {Shown | null} shown @param {boolean} isAdmin */
export function lockFields(shown, isAdmin) {
  const { retention = null, retention_max_seconds: seconds = null } = shown ?? {};
  const modes = { none: "None", governance: "Governance", compliance: "Compliance" };
  const mode = choice(modes, retention?.mode ?? "none");
  const days = daysInput(retention?.days ?? USUAL_DAYS);
  const limit = daysInput(seconds && Math.ceil(seconds / DAY_SECONDS), false);
  const formerLimit = limit.value;
  const newRetention = () => {
    if (mode.value === "none") return { no_default_retention: true };
    const isSame = mode.value === retention?.mode && days.valueAsNumber === retention.days;
    return isSame ? {} : { default_retention: { mode: mode.value, days: days.valueAsNumber } };
  };
  const newLimit = () => (limit.value ? { retention_max_days: limit.valueAsNumber } : { no_retention_max: true });
  return {
    content: [
      !shown?.bucket.object_lock && prose("Afterwards, neither object lock nor versions can be turned off.", "warning"),
      field("Lock of each new version", mode, "An administrator can lift a governance lock, but not a compliance lock."),
      shownIf(mode, () => mode.value !== "none", field("Days of this lock", days)),
      isAdmin && field("Longest lock, in days", limit, "Only administrators may exceed it. Without it, only compliance is limited, to 366 days."),
    ],
    change: () => ({ object_lock: true, ...newRetention(), ...(limit.value === formerLimit ? {} : newLimit()) }),
    async doubt() {
      if (!newRetention().default_retention || days.valueAsNumber <= USUAL_LOCK_DAYS_MAX) return false;
      const who = mode.value === "compliance" ? "Not even an administrator can" : "Only a user who may bypass governance can";
      const year = new Date(1000 * (now() + days.valueAsNumber * DAY_SECONDS)).getFullYear();
      return `each new version is locked for ${count(days.valueAsNumber, "day")}: one of today until ${year}. ${who} remove it before.`;
    },
  };
}

/** Returns the shortest number of units that gives these bytes. @param {number} bytes @param {number} unitBytes */
function inUnits(bytes, unitBytes) {
  const rounded = Array.from({ length: 17 }, (_, at) => Number((bytes / unitBytes).toPrecision(at + 1)));
  return rounded.find(number => Math.round(number * unitBytes) === bytes);
}

/** @param {Shown | null} shown @returns {Fields} */
export function quotaFields(shown) {
  const bytes = shown?.bucket.quota_bytes ?? null;
  const bytesOf = (/** @type {string} */ unit) => 1024 ** (2 + UNITS.indexOf(unit));
  const former = bytes === null ? "GiB" : (UNITS.findLast(unit => bytes >= bytesOf(unit)) ?? "MiB");
  const value = bytes === null ? "" : String(inUnits(bytes, bytesOf(former)));
  const amount = element("input", { type: "number", min: "0", max: "1000000", step: "any", placeholder: "None", value });
  const unit = choice(Object.fromEntries(UNITS.map(name => [name, name])), former);
  const fields = bar(field("Quota", amount), field("Unit", unit));
  fields.classList.add("pair");
  const wanted = () => Math.round(amount.valueAsNumber * bytesOf(unit.value));
  return {
    content: [fields, prose("Uploads are refused once files, old versions and unfinished uploads have this size.", "soft")],
    change: () => (amount.value ? { quota_bytes: wanted() } : { no_quota: true }),
    async doubt(signal) {
      if (!shown || !amount.value) return false;
      // Only a bucket with a quota tells its use. The size of the files is the least that any other uses.
      const { name, used_bytes } = shown.bucket;
      const used = used_bytes ?? (await sizeOf(keyOfText(`${name}/`), signal).catch(() => null))?.value_bytes ?? 0;
      return wanted() < used && `the bucket already uses ${size(used)}. With a quota of ${size(wanted())}, it refuses each upload. No file is deleted.`;
    },
  };
}

/**
 * Runs an action, or returns the step that asks first.
 * @param {string | false | undefined} doubt @param {(signal: AbortSignal) => Promise<Step>} action @param {AbortSignal} signal
 * @returns {Promise<Step>}
 */
async function unlessDoubted(doubt, action, signal) {
  if (!doubt) return action(signal);
  return () => openStep({ title: "Save this setting?", content: warningBoxes([doubt]), submit: "Confirm", isDanger: true, action });
}

/** @param {string} name @param {object} settings @param {AbortSignal} signal @returns {Promise<Step>} */
async function create(name, settings, signal) {
  const folder = keyOfText(`${name}/`);
  const answer = await post(pathOf(folder, "create-bucket"), settings, signal).catch(error => {
    if (!hasStatus(error, 412)) throw error;
  });
  const open = () => (location.hash = listLink(folder));
  if (answer) return afterWarnings(answer.warnings, open);
  const content = [prose("Its files and settings stay as they are.")];
  return () => openStep({ title: `The bucket ${name} exists already`, content, submit: "Open it", action: async () => open });
}

/** @param {import("./api.js").User} user */
export function askForBucket(user) {
  const isAdmin = user.role === "admin";
  const rule = "3 to 63 lower-case letters, digits, dots and hyphens, as S3 needs.";
  const name = element("input", { required: true, autocapitalize: "none", pattern: "[a-z0-9][a-z0-9.\\-]{1,61}[a-z0-9]", title: rule });
  const versions = versionFields(null);
  const locks = checkbox("Object lock", false, "Protects versions from deletion for a set time.");
  const lock = lockFields(null, isAdmin);
  const quota = quotaFields(null);
  const hasVersions = () => versions.time.value !== "off";
  openStep({
    title: "New bucket",
    content: [
      field("Name", name, rule),
      ...(user.objects_only ? [] : versions.content),
      shownIf(versions.time, hasVersions, locks.label, shownIf(locks.input, () => locks.input.checked, ...lock.content)),
      ...(isAdmin ? quota.content : [prose("A quota needs the token of an administrator: see the bucket's settings.", "soft")]),
    ],
    submit: "Create",
    async action(signal) {
      const { quota_bytes } = /** @type {{ quota_bytes?: number }} */ (quota.change());
      const hasLock = hasVersions() && locks.input.checked;
      const settings = { ...(hasVersions() && versions.change()), ...(hasLock && lock.change()), quota_bytes };
      return unlessDoubted(hasLock && (await lock.doubt()), closed => create(name.value, settings, closed), signal);
    },
  });
}

/** @param {Due} due @param {string} noun @param {string} fate */
function dueInWords({ count: number, bytes, read, complete }, noun, fate) {
  const found = `${count(number, noun)} with ${size(bytes)}`;
  if (complete) return `${found} ${number === 1 ? "is" : "are"} due now, and will be ${fate}.`;
  return (
    `The preview has ended after ${count(read, "key")}. Of these, ${found} will be ${fate} now, and there may be many more. ` +
    "`kvadmin bucket set` counts them all."
  );
}

/** @param {Shown} shown @param {Question} question @returns {Child[]} */
function questionInWords({ bucket }, question) {
  const { due_objects, due_versions, ended_reads = [], ended_lists = [], ended_rules = [], rewrites_policy, ends_acls, doubts = [] } = question;
  const list = (/** @type {string} */ title, /** @type {string[]} */ lines) =>
    lines.length ? [element("p", {}, title), element("ul", {}, ...lines.map(line => element("li", {}, line)))] : [];
  const fate = bucket.versioning === "enabled" ? "deleted (the bucket keeps old versions)" : "deleted permanently";
  return [
    ...warningBoxes(doubts),
    due_objects && prose(dueInWords(due_objects, "file", fate), "warning"),
    due_versions && prose(dueInWords(due_versions, "old version", "removed permanently"), "warning"),
    ...list("This public access ends:", [...ended_reads.map(readInWords), ...ended_lists.map(listInWords), ...(ends_acls ? [ACLS_IN_WORDS] : [])]),
    ...list("These rules change or end:", ended_rules.map(rule => `${rule.id}: ${ruleInWords(rule)}`)),
    rewrites_policy && prose("An S3 client has set this bucket's policy. All other access stays, but the text of the policy is written anew."),
    (rewrites_policy || ended_rules.length > 0) && prose("If a tool such as Terraform manages this bucket, its next run may undo the change.", "soft"),
  ];
}

/**
 * Sends a change, which holds only for the settings that the person has seen. Returns the next step.
 * @param {Shown} shown @param {object} change @param {AbortSignal} [signal] @returns {Promise<Step>}
 */
async function send(shown, change, signal) {
  const path = pathOf(keyOfText(`${shown.bucket.name}/`), "set-bucket");
  const answer = await post(path, { ...change, basis: shown.basis }, signal).catch(error => {
    if (!hasStatus(error, 412)) throw error;
  });
  if (!answer) {
    // The browser itself repeats a request whose connection has ended.
    const why = "Someone else has changed the settings of this bucket, or an attempt of yours whose answer was lost. Look at them before you try again.";
    return () => openDialog({ title: "The settings have changed meanwhile", content: [prose(why)] }).addEventListener("abort", refresh);
  }
  /** @type {Question | undefined} */
  const question = answer.question;
  if (!question) return afterWarnings(answer.warnings, refresh);
  const isDanger = Boolean(question.due_objects ?? question.due_versions);
  return () =>
    openStep({
      title: isDanger ? "Delete what is due?" : "Change these settings?",
      content: questionInWords(shown, question),
      submit: isDanger ? "Save and delete" : "Confirm",
      isDanger,
      action: closed => send(shown, { ...change, yes: true }, closed),
    });
}

/** @param {Shown} shown @param {string} title @param {Fields} fields */
export const askForChange = (shown, title, { content, change, doubt }, submit = "Save") =>
  openStep({ title, content, submit, action: async signal => unlessDoubted(await doubt?.(signal), closed => send(shown, change(), closed), signal) });

/** Sends a change that needs no form. It goes on if the view changes. @param {Shown} shown @param {object} change */
export async function changeNow(shown, change) {
  try {
    (await whileBusy(send(shown, change)))();
  } catch (error) {
    openDialog({ title: error instanceof UnconfirmedChange ? "No answer" : "The change has failed", content: [errorBox(error)] });
    refresh();
  }
}
