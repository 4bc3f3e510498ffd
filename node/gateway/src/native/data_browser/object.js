// The view of one key: its facts, a preview, its versions, and download, share and delete.

import { getJson, hasStatus, pathOf } from "./api.js";
import { versioningOf } from "./buckets.js";
import { askToDeleteKey } from "./deletes.js";
import { bar, button, count, date, element, errorBox, fill, headingIn, size } from "./dom.js";
import { mayWrite } from "./folder.js";
import { folderOf, shown } from "./keys.js";
import { showPreview, withCharset } from "./preview.js";
import { aclButton, publicNote, share } from "./sharing.js";
import { StoredValue } from "./value.js";
import { versionsOf } from "./versions.js";

/**
 * @typedef {import("./api.js").Item & { content_type: string | null, etag: string, group: number,
 *   headers: Record<string, string>, metadata: Record<string, string>, tags: Record<string, string>,
 *   lifecycle?: { expires_at: number, rule: string } | null, acl?: "private" | "public-read" }} Facts
 */

/** @param {import("./main.js").View} view @param {string} key */
export async function showObject(view, key) {
  const { area, user, downloads, signal } = view;
  const name = shown(key.slice(folderOf(key).length)) || "(no name)";
  const versioning = await versioningOf(key, signal);
  const versions = versioning && (await versionsOf(view, key));
  /** @type {Facts} */
  let facts;
  try {
    facts = await getJson(pathOf(key, "stat"), signal);
  } catch (error) {
    if (signal.aborted) throw error;
    const missing = versions ? element("p", {}, "This key is deleted.") : errorBox("There is no such key.");
    return fill(area, ...headingIn(key, name), hasStatus(error, 404) ? missing : errorBox(error), versions);
  }
  const value = new StoredValue(key, facts.value_bytes, user, signal);
  const preview = element("div", { className: "preview" });
  const download = button("Download", () => downloads.add(user, [{ key, bytes: value.bytes }]), "primary");
  const link = button("Share", async () => share(key, user, await withCharset(facts.content_type, value.bytes, most => value.start(most))));
  const remove = mayWrite(user, key) && button("Delete", () => askToDeleteKey(key, facts.revision, versioning), "danger");
  const acl = facts.acl && mayWrite(user, key) && aclButton(key, user, facts.acl === "public-read");
  const tools = bar(download, link, acl, remove);
  fill(area, ...headingIn(key, name), tools, facts.public && publicNote(key), element("div", { className: "object" }, preview, factList(facts)), versions);
  showPreview(preview, value, facts.content_type);
}

/** @param {Facts} facts */
function factList({ value_bytes, content_type, written_at, expires_at, lifecycle, etag, revision, group, ...more }) {
  /** @param {Record<string, string>} fields @param {string} kind */
  const named = (fields, kind) => Object.entries(fields).map(([name, text]) => [`${kind}${name}`, text || "(empty)"]);
  const rows = [
    ["Size", value_bytes < 1000 ? count(value_bytes, "byte") : `${size(value_bytes)} (${count(value_bytes, "byte")})`],
    ["Type", content_type ?? "not stored"],
    ["Written", written_at === null ? "not recorded" : date(written_at)],
    ["Expires", expires_at === null ? lifecycle === null && "never" : date(expires_at)],
    ["Lifecycle", lifecycle && `expires ${date(lifecycle.expires_at)}, by the rule ${lifecycle.rule}`],
    ...named(more.headers, ""),
    ...named(more.metadata, "Metadata "),
    ...named(more.tags, "Tag "),
    ["ETag", etag],
    ["Revision", revision],
    ["Group", String(group)],
  ];
  return element("dl", {}, ...rows.flatMap(([name, text]) => (text ? [element("dt", {}, name), element("dd", {}, text)] : [])));
}
