// Ways to let others read a file: its public link, its ACL, and links that expire.

import { forPage } from "./advice.js";
import { ApiError, UnconfirmedChange, ofChange, s3Key } from "./api.js";
import { button, copyField, date, element, fill, openDialog, refresh } from "./dom.js";
import { prose } from "./forms.js";
import { shown } from "./keys.js";
import { now, objectPath, presigned, signatureHeaders } from "./signing.js";

/** Times for which a shared link can be valid, by their seconds. */
const LIFETIMES = { 3600: "1 hour", 86400: "1 day", 604800: "7 days" };
const ENTITIES = new Map(Object.entries({ amp: "&", apos: "'", gt: ">", lt: "<", quot: '"' }));

/** Returns a warning if no setting of a bucket or a file can keep readers out. @param {import("./api.js").User} user */
export function openStoreNote({ anonymous_role: role }) {
  if (role === null) return null;
  const rights = role === "read" ? "read" : "read and change";
  const remedy = role === "admin" ? "To close it, add an administrator under Users." : "`kvadmin access set --anonymous none` closes it.";
  return prose(`This store is open: everyone who reaches it can ${rights} all files, without signing in. ${remedy}`, "warning");
}

/** @param {string} key */
export function publicNote(key) {
  const path = objectPath(key);
  const text = element("p", {}, element("span", { className: "badge" }, "public"), " Anyone can read this file, without signing in.");
  return element("section", { className: "public" }, text, path && copyField("Public link", location.origin + path));
}

/** @param {string} key @param {import("./api.js").User} user @param {string} [type] Replaces the stored content type. */
export function share(key, user, type) {
  const title = "Share a link";
  const signer = s3Key(user);
  const path = objectPath(key);
  if (!signer || !path) {
    const why = path
      ? "Only an S3 user can share. Sign in with an access key and its secret key."
      : "A link needs a key of the form BUCKET/NAME, in UTF-8, and without . or .. between slashes.";
    openDialog({ title, content: [element("p", {}, why)] });
    return;
  }
  const options = Object.entries(LIFETIMES).map(([value, text]) => element("option", { value, selected: text === "1 day" }, text));
  const lifetime = element("select", {}, ...options);
  const result = element("div");
  const renew = () => {
    const seconds = Number(lifetime.value);
    const note = `Anyone with this link can read the file until ${date(now() + seconds)}, or until your secret key changes.`;
    fill(result, copyField("Link", presigned(signer, path, seconds, { "response-content-type": type })), element("p", { className: "soft" }, note), openStoreNote(user));
  };
  lifetime.onchange = renew;
  renew();
  openDialog({ title, content: [element("label", {}, "Valid for ", lifetime), result] });
}

/**
 * Returns a button that changes the ACL of a file. Only S3 has ACLs, so a user without its key gets none.
 * @param {string} key @param {import("./api.js").User} user @param {boolean} isPublic
 */
export function aclButton(key, user, isPublic) {
  const signer = s3Key(user);
  const path = objectPath(key);
  if (!signer || !path) return null;
  const submit = isPublic ? "Make private" : "Make public";
  const outlook = isPublic ? "Its public link stops working." : "Anyone can then read it without signing in, until it is replaced or made private.";
  /** @param {AbortSignal} signal */
  const action = async signal => {
    const acl = { "x-amz-acl": isPublic ? "private" : "public-read" };
    const headers = { ...acl, ...signatureHeaders(signer, "s3", "PUT", `${path}?acl`, acl, "") };
    const answer = await fetch(`${path}?acl`, { method: "PUT", headers, signal }).catch(() => {
      throw new UnconfirmedChange();
    });
    const [, message = `The request has failed with status ${answer.status}.`] = (await answer.text()).match(/<Message>([^<]*)/) ?? [];
    const why = message.replace(/&(\w+);/g, (entity, name) => ENTITIES.get(name) ?? entity);
    if (!answer.ok) throw ofChange(new ApiError(answer.status, forPage(why)));
    refresh();
  };
  return button(submit, () => openDialog({ title: `Make ${shown(key)} ${isPublic ? "private" : "public"}?`, content: [element("p", {}, outlook), openStoreNote(user)], submit, action }));
}
