// The view of users. The page makes each new token, and shows it once: the node returns none.

import { UnconfirmedChange, getJson, setCredential } from "./api.js";
import { bar, button, copyField, date, element, field, fill, heading, openDialog, refresh } from "./dom.js";
import { afterWarnings, checkbox, choice, daysInput, openStep, post, prose, shownIf, tokenAdvice, warningBoxes } from "./forms.js";
import { hex, keyOf, keyOfText, shown } from "./keys.js";

/**
 * @typedef {import("./forms.js").Step} Step
 * @typedef {import("./api.js").Grant} Grant
 * @typedef {{ grants: Grant[], expires_at: number | null, bypass_governance: boolean, objects_only: boolean }} Rights
 * @typedef {Rights & { name: string }} Listed
 */

/** @type {Record<string, string>} */
const ROLES = { read: "Reads", write: "Reads and writes", admin: "Administers" };
const DAY_SECONDS = 86_400;

const newToken = () => `kvnode_${Array.from(crypto.getRandomValues(new Uint8Array(32)), byte => byte.toString(16).padStart(2, "0")).join("")}`;

/** Returns a prefix as the node takes it. @param {string} key */
const withEnd = key => (key.endsWith("/") ? key : `${key}*`);

/** A blank at the start becomes \xNN, because the form drops a typed one. @param {Grant} grant */
const typedPrefix = ({ prefix }) => shown(withEnd(prefix ? keyOf(prefix) : "")).replace(/^\s/, blank => keyOfText(blank).replace(/[^]/g, byte => `\\x${hex(byte)}`));

/** Returns the highest role, its prefixes, and those that may only be read beside them. @param {Rights} rights */
function byRole({ grants }) {
  const role = Object.keys(ROLES).findLast(name => grants.some(grant => grant.role === name)) ?? "write";
  const prefixes = grants.filter(grant => grant.role === role).map(typedPrefix);
  return { role, prefixes, readOnly: grants.filter(grant => grant.role !== role).map(typedPrefix) };
}

/** Reverses `shown`. @param {string} text */
const typedKey = text => keyOfText(text).replace(/\\(?:\\|x([\da-f]{2}))/gi, (_, digits) => (digits ? String.fromCharCode(parseInt(digits, 16)) : "\\"));

/** @param {Rights} rights */
function inWords(rights) {
  const { role, prefixes, readOnly } = byRole(rights);
  const keys = (/** @type {string[]} */ typed) => (typed.includes("*") ? "all keys" : typed.join(", "));
  return [
    `${ROLES[role]} ${keys(prefixes)}`,
    readOnly.length > 0 && `reads ${keys(readOnly)}`,
    rights.objects_only && "objects-only",
    rights.bypass_governance && "bypasses governance",
    rights.expires_at !== null && `until ${date(rights.expires_at)}`,
  ]
    .filter(Boolean)
    .join(" · ");
}

/** @param {string[]} lines @param {boolean} required */
const prefixLines = (lines, required) =>
  element("textarea", { required, rows: 2, autocapitalize: "none", spellcheck: false, placeholder: "photos/", value: lines.join("\n") });

/** @param {string} role @param {string} lines */
const typedGrants = (role, lines) =>
  lines.split("\n").map(line => line.trim()).filter(Boolean).map(line => ({ role, prefix: { key_base64: btoa(typedKey(line)) } }));

/** @param {Rights} former */
function rightsFields(former) {
  const { role: formerRole, prefixes, readOnly } = byRole(former);
  const role = choice({ read: "Read", write: "Read and write", admin: "Administrator" }, formerRole);
  const scope = choice({ some: "Some buckets or folders", all: "All keys" }, prefixes.includes("*") ? "all" : "some");
  const lines = prefixLines(prefixes.filter(prefix => prefix !== "*"), true);
  const readLines = prefixLines(readOnly, false);
  const limits = { usual: "May change them", objects_only: "Objects-only: may not", bypass: "May also bypass governance" };
  const limit = choice(limits, former.objects_only ? "objects_only" : former.bypass_governance ? "bypass" : "usual");
  const now = Math.floor(Date.now() / 1000);
  const days = daysInput(former.expires_at && Math.max(0, Math.ceil((former.expires_at - now) / DAY_SECONDS)), false);
  days.min = "0";
  const formerDays = days.value;
  const hint = "One on each line, with a slash at its end. With a * instead, it stands for all names that begin so.";
  const content = [
    field("Role", role),
    field("Access to", scope),
    shownIf(scope, () => scope.value === "some", field("Buckets or folders", lines, hint), shownIf(role, () => role.value === "write", field("May also read", readLines))),
    shownIf(role, () => role.value === "write", field("Versions and settings", limit, "An objects-only user can neither remove old versions nor change a bucket. That limits the harm of a stolen token.")),
    shownIf(role, () => role.value !== "admin", field("Expires in days", days, "Leave it empty for a user that does not expire.")),
  ];
  const expiry = () => {
    if (role.value === "admin" || !days.value) return null;
    return days.value === formerDays ? former.expires_at : now + days.valueAsNumber * DAY_SECONDS;
  };
  /** @returns {Rights} */
  const rights = () => {
    const grants = typedGrants(role.value, scope.value === "all" ? "*" : lines.value);
    if (grants.length === 0) throw new Error("Name a bucket or a folder.");
    if (scope.value === "some" && role.value === "write") grants.push(...typedGrants("read", readLines.value));
    // The list of limits is shown only for writers. A reader keeps a stored limit, but gets no new one.
    const has = (/** @type {string} */ value) => role.value === "write" && limit.value === value;
    const objects_only = role.value === "read" ? former.objects_only : has("objects_only");
    return { grants, expires_at: expiry(), objects_only, bypass_governance: has("bypass") };
  };
  return { role, content, rights };
}

/** @param {string} label @param {string} value */
const labelledCopy = (label, value) => element("div", { className: "secret" }, label, copyField(label, value));

/** @param {string} name @param {string} token @param {{ s3: boolean, warnings: string[] }} answer @returns {Step} */
const showingToken = (name, token, { s3, warnings }) => () => {
  const content = [
    s3 && labelledCopy("Access key", name),
    labelledCopy(s3 ? "Secret key and token" : "Token", token),
    prose("Store it now, in a place that only its user can read. It is not shown again."),
    s3 && prose("The cluster and its backups store this token: protect their files.", "soft"),
    ...warningBoxes(warnings),
  ];
  openDialog({ title: `Token of ${name}`, content, isShownOnce: true }).addEventListener("abort", refresh);
};

function nameField() {
  const rule = "Up to 64 letters, digits, and characters of . _ - @";
  const input = element("input", { required: true, autocapitalize: "none", pattern: "[\\w.@\\-]{1,64}", title: rule });
  return { input, label: field("Name", input, rule) };
}

/** @param {Rights & { name: string, token: string, s3: boolean }} user @returns {Promise<Step>} */
async function add(user) {
  const answer = await post("/?add-user", user).catch(error => {
    if (!(error instanceof UnconfirmedChange)) throw error;
    return { s3: user.s3, warnings: ["the node has not confirmed the change. This token is valid only if the list shows the user."] };
  });
  return showingToken(user.name, user.token, answer);
}

/** @param {import("./api.js").User} own */
function askToAdd(own) {
  const name = nameField();
  const grants = own.prefixes.map(prefix => ({ role: "write", prefix }));
  const { role, content, rights } = rightsFields({ grants, expires_at: null, objects_only: false, bypass_governance: false });
  const s3 = checkbox("Allow S3 clients", true, "The name is then the access key, and the token is the secret key.");
  openStep({
    title: "Add a user",
    content: [name.label, ...content, shownIf(role, () => role.value !== "admin", s3.label)],
    submit: "Add",
    action: async () => add({ name: name.input.value, token: newToken(), s3: s3.input.checked && role.value !== "admin", ...rights() }),
  });
}

/** The first user closes the store, so it is an administrator, and the page signs in as it. */
function askToClose() {
  const name = nameField();
  openStep({
    title: "Add an administrator",
    content: [name.label, prose("This closes the store: from then on, each client needs a token or an access key. You stay signed in as this user.", "warning")],
    submit: "Add",
    async action() {
      const rights = { grants: typedGrants("admin", "*"), expires_at: null, objects_only: false, bypass_governance: false };
      const token = newToken();
      const next = await add({ name: name.input.value, token, s3: false, ...rights });
      setCredential({ token });
      return next;
    },
  });
}

/** Sends a change, and asks first if it concerns the last administrator. @param {string} path @param {object} change @param {string} submit @returns {Promise<Step>} */
async function send(path, change, submit) {
  const { question, warnings } = await post(path, change);
  if (!question) return afterWarnings(warnings, refresh);
  const content = [prose(`${question.last_administrator}.`, "warning")];
  return () => openStep({ title: "Do without an administrator?", content, submit, isDanger: true, action: () => send(path, { ...change, yes: true }, submit) });
}

/** @param {Listed} user */
function askToChange(user) {
  const { content, rights } = rightsFields(user);
  const former = Object.entries({ ...rights(), bypass_governance: user.bypass_governance }).map(entry => JSON.stringify(entry));
  openStep({
    title: `Change ${user.name}`,
    content: [...content, prose("The token stays. The change also holds on open connections.", "soft")],
    submit: "Save",
    async action() {
      // The other rights stay as they are now, also if someone else has changed them meanwhile.
      const changed = Object.entries(rights()).filter(entry => !former.includes(JSON.stringify(entry)));
      const change = Object.fromEntries(changed);
      return send("/?set-user", { name: user.name, ...change, never_expires: change.expires_at === null }, "Demote");
    },
  });
}

/** @param {string} name @param {boolean} isOwn */
function askToRotate(name, isOwn) {
  openStep({
    title: `Replace the token of ${name}?`,
    content: [prose("The old token or password stops working at once, and so do the links that were shared with it. Name and rights stay.")],
    submit: "Replace",
    isDanger: true,
    async action() {
      const token = newToken();
      try {
        const answer = await post("/?rotate-user", { name, token });
        if (isOwn) setCredential({ token });
        return showingToken(name, token, answer);
      } catch (error) {
        if (!(error instanceof UnconfirmedChange)) throw error;
        const doubt = "the node has not confirmed the change. Keep the old and the new token, and try which one works.";
        return showingToken(name, token, { s3: false, warnings: [doubt] });
      }
    },
  });
}

/** @param {string} name @param {boolean} isOwn */
function askToRemove(name, isOwn) {
  openStep({
    title: `Remove ${name}?`,
    content: [prose("Its token and its shared links stop working at once. Its files stay."), isOwn && prose("You are signed in as this user.", "warning")],
    submit: "Remove",
    isDanger: true,
    action: () => send("/?remove-user", { name }, "Remove"),
  });
}

/** @param {Listed} user @param {import("./api.js").User} own */
function rowOf(user, own) {
  const { name } = user;
  const isOwn = name === own.name;
  const tool = (/** @type {string} */ text, /** @type {() => void} */ open, className = "") =>
    Object.assign(button(text, open, className), { ariaLabel: `${text}: ${name}` });
  const tools = bar(
    tool("Change", () => askToChange(user)),
    tool("New token", () => askToRotate(name, isOwn)),
    tool("Remove", () => askToRemove(name, isOwn), "danger"),
  );
  const facts = element("span", {}, element("b", {}, name), isOwn && " (you)", element("small", {}, inWords(user)));
  // An administrator of some keys can only add users.
  return element("li", {}, facts, own.prefixes.length === 0 && tools);
}

/** @param {import("./main.js").View} view */
export async function showUsers({ area, user, signal }) {
  if (user.role !== "admin") return fill(area, element("nav"), heading("Users"), ...tokenAdvice("Users"));
  /** @type {{ users: Listed[] }} */
  const { users } = await getJson("/?users", signal);
  fill(
    area,
    element("nav"),
    heading("Users"),
    user.name === null && prose("This store is open: everyone who reaches it has all rights. An administrator closes it.", "warning"),
    bar(user.name === null ? button("Add administrator", askToClose, "primary") : button("Add user", () => askToAdd(user), "primary")),
    users.length ? element("ul", { className: "users" }, ...users.map(listed => rowOf(listed, user))) : prose("There are no users yet.", "empty"),
  );
}
