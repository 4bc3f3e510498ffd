// The view of a bucket's settings: public access, versions, expiry and quota.

import { getJson, isSigned, pathOf } from "./api.js";
import { askForChange, changeNow, expiryFields, explained, lockFields, publicFields, quotaFields, versionFields } from "./bucket-forms.js";
import { bar, button, count, element, fill, headingIn, size } from "./dom.js";
import { prose, tokenAdvice } from "./forms.js";
import { mayWrite } from "./folder.js";
import { openStoreNote } from "./sharing.js";
import { ACLS_IN_WORDS, deletesFiles, ignoresAcls, ignoresPolicy, listInWords, readInWords, ruleInWords, versionsInWords } from "./words.js";

/**
 * @typedef {import("./dom.js").Child} Child
 * @typedef {import("./bucket-forms.js").Shown} Shown
 */

/** Number of flags that a block of public access can have. */
const BLOCK_FLAGS = 4;

/** The sections of the view. */
class BucketSections {
  #view;
  #shown;
  #mayChange;

  /** @param {import("./main.js").View} view @param {Shown} shown @param {boolean} mayChange */
  constructor(view, shown, mayChange) {
    this.#view = view;
    this.#shown = shown;
    this.#mayChange = mayChange;
  }

  /** Returns a button that opens a form. @param {string} text @param {() => import("./bucket-forms.js").Fields} fields @param {string} [submit] */
  #opener(text, fields, submit) {
    return this.#mayChange && button(text, () => askForChange(this.#shown, text, fields(), submit));
  }

  /** Returns a setting, and perhaps a button that ends it. @param {string} text @param {string} [label] @param {object} [change] */
  #line(text, label, change) {
    const end = this.#mayChange && label && change && button(label, () => changeNow(this.#shown, change));
    if (end) end.ariaLabel = `${label}: ${text}`;
    return element("li", {}, element("span", {}, text), end);
  }

  publicAccess() {
    const { bucket } = this.#shown;
    const noted = (/** @type {string} */ text, /** @type {boolean} */ isIgnored) => (isIgnored ? `Blocked: ${text}` : text);
    const line = (/** @type {string} */ text, /** @type {string} */ pattern) =>
      this.#line(noted(text, ignoresPolicy(bucket)), "Make private", { private: pattern });
    const lines = [...bucket.public_reads.map(it => line(readInWords(it), it)), ...bucket.public_lists.map(it => line(listInWords(it), it))];
    const end = explained("All that is public by an ACL becomes private, and uploads with such an ACL are refused.", { no_acls: true });
    for (const text of [bucket.listable_by_acl && listInWords("*"), bucket.acls && ACLS_IN_WORDS]) {
      if (text) lines.push(element("li", {}, element("span", {}, noted(text, ignoresAcls(bucket))), this.#opener("End this", () => end, "Confirm")));
    }
    const isOpen = this.#view.user.anonymous_role !== null;
    const onceClosed = isOpen ? " once the store is closed" : "";
    const block = explained(`No file is public${onceClosed || " then"}, and none can be made public, until the block is removed.`, { block_public: true });
    const unblock = explained("All that these settings mark as blocked becomes public again, and writers can make files public.", { no_block_public: true });
    const isClosed = bucket.block.length === BLOCK_FLAGS;
    const blocked = isOpen ? "The block of public access takes effect once the store is closed" : "All public access is blocked";
    return section(
      "Public access",
      [
        isOpen && element("li", {}, openStoreNote(this.#view.user)),
        ...(lines.length || isOpen ? lines : [this.#line("Nothing is public")]),
        bucket.public_off && this.#line("This node serves no public files: see its settings s3.public_buckets and s3.enabled"),
        bucket.block.length > 0 && this.#line(isClosed ? blocked : `Public access is partly blocked${onceClosed}: ${bucket.block.join(", ")}`),
        bucket.pins_block && this.#line("Only administrators may remove this block"),
      ],
      bar(
        !isClosed && !bucket.public_off && this.#opener("Make files public", publicFields, "Make public"),
        !isClosed && this.#opener("Block public access", () => block, "Block"),
        bucket.block.length > 0 && this.#opener("Remove the block", () => unblock, "Remove"),
      ),
    );
  }

  versions() {
    const { bucket, retention_max_seconds: limit } = this.#shown;
    const lines = [
      versionsInWords(bucket),
      ...bucket.rules.filter(rule => rule.noncurrent_days !== null && !deletesFiles(rule)).map(ruleInWords),
      bucket.pins_versioning && "Only administrators may remove versions, or change how they are kept",
      bucket.object_lock && "Object lock is on",
      bucket.default_retention && `Each new version is locked: ${bucket.default_retention}`,
      limit !== null && `Only administrators may lock a version for more than ${limit < 86_400 ? `${limit} s` : count(limit / 86_400, "day")}`,
    ];
    const lock = () => lockFields(this.#shown, this.#view.user.role === "admin");
    return section(
      "Versions",
      lines.map(text => text && this.#line(text)),
      bar(
        this.#opener("Change versions", () => versionFields(this.#shown)),
        bucket.versioning === "enabled" && this.#opener(bucket.object_lock ? "Change object lock" : "Turn on object lock", lock),
      ),
    );
  }

  expiry() {
    const { rules, paused } = this.#shown.bucket;
    const others = rules.filter(rule => rule.noncurrent_days === null || deletesFiles(rule));
    const lines = others.map(rule => this.#line(ruleInWords(rule), "Keep files", deletesFiles(rule) ? { keep: `${rule.prefix}*` } : undefined));
    return section(
      "Expiry",
      rules.some(deletesFiles) ? lines : [this.#line("No rule deletes files"), ...lines],
      paused && prose("Paused: nothing expires until an administrator runs `kvadmin bucket resume`.", "warning"),
      bar(this.#opener("Let files expire", expiryFields)),
    );
  }

  quota() {
    const { quota_bytes: quota, used_bytes: used } = this.#shown.bucket;
    const text = quota === null ? "No quota" : used === null ? `Quota of ${size(quota)}` : `${size(used)} of ${size(quota)} used`;
    const tools = this.#view.user.role === "admin" ? [bar(this.#opener("Change quota", () => quotaFields(this.#shown)))] : tokenAdvice("Quotas");
    // A signed request does not learn the quota.
    return section("Quota", [!isSigned() && this.#line(text)], ...tools);
  }

  webSites() {
    const lines = [...new Set(this.#shown.bucket.origins)].map(origin => this.#line(origin === "*" ? "All web sites" : origin));
    const advice = prose("Their pages may send requests (CORS). `kvadmin bucket set` changes that.", "soft");
    return lines.length > 0 && section("Web sites", lines, advice);
  }
}

/** @param {string} title @param {Child[]} lines @param {Child[]} rest */
const section = (title, lines, ...rest) =>
  element("section", { className: "setting", ariaLabel: title }, element("h2", {}, title), element("div", {}, element("ul", {}, ...lines), ...rest));

/** @param {import("./main.js").View} view @param {string} folder */
export async function showSettings(view, folder) {
  /** @type {Shown} */
  const shown = await getJson(pathOf(folder, "settings"), view.signal);
  const mayChange = mayWrite(view.user, folder) && !view.user.objects_only;
  const sections = new BucketSections(view, shown, mayChange);
  fill(
    view.area,
    ...headingIn(folder, "Settings"),
    !mayChange && prose("You may look at these settings, but not change them.", "soft"),
    sections.publicAccess(),
    sections.versions(),
    sections.expiry(),
    sections.quota(),
    sections.webSites(),
  );
}
