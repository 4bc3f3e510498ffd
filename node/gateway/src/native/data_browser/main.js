// Shows the view that the fragment of the URL names, such as `#list=PREFIX`, or else asks the person to sign in.

import { getJson, hasCredential, hasStatus, isSigned, setCredential } from "./api.js";
import { button, byId, element, errorBox, fill, heading, whileBusy } from "./dom.js";
import { showFolder } from "./folder.js";
import { decoded } from "./keys.js";
import { showObject } from "./object.js";
import { showPast } from "./past.js";
import { showSettings } from "./settings.js";
import { showSignIn } from "./sign-in.js";
import { UploadQueue } from "./uploads.js";
import { showUsers } from "./users.js";
import { showDeleted } from "./versions.js";

/**
 * @typedef {import("./api.js").User} User
 * @typedef {{ area: HTMLElement, user: User, uploads: UploadQueue, signal: AbortSignal }} View
 *   What each view gets. The signal is aborted when the person leaves the view.
 */

/** The views, by the name in the fragment. Each gets the text after the `=`. @type {Map<string, (view: View, key: string) => Promise<void>>} */
const VIEWS = new Map([
  ["list", showFolder],
  ["key", showObject],
  ["deleted", showDeleted],
  ["past", showPast],
  ["settings", showSettings],
  ["users", showUsers],
]);

/** Links in the header. The first one is current unless the fragment is that of another. @type {{ text: string, href: string, isFor: (user: User) => boolean }[]} */
const SECTIONS = [
  { text: "Buckets", href: "#", isFor: () => true },
  { text: "Users", href: "#users", isFor: () => true },
];

const area = byId("view");
const uploads = new UploadQueue(byId("uploads"));
let shownView = new AbortController();

/** Ends the current view, and returns the signal of the next one. */
function nextView() {
  shownView.abort();
  shownView = new AbortController();
  return shownView.signal;
}

/** @param {Event} [event] */
async function show(event) {
  const signal = nextView();
  // The old view stays until the new one is complete, and fades if that takes long.
  area.ariaBusy = "true";
  try {
    await whileBusy(showView(signal));
  } catch (error) {
    if (signal.aborted) return;
    if (hasStatus(error, 421)) return askToSignIn({ isHostUnknown: true });
    // 501: the node has turned S3 off, and with it all access keys.
    if (hasStatus(error, 401) || hasStatus(error, 501)) return askToSignIn({ refusal: hasCredential() && error });
    fill(area, heading(hasStatus(error, 0) ? "No answer" : "This cannot be shown"), errorBox(error), button("Try again", show));
  }
  if (signal.aborted) return;
  area.ariaBusy = null;
  // Keyboards and screen readers continue at the new heading.
  if (event && document.activeElement === document.body) area.querySelector("h1")?.focus({ preventScroll: event.type === "refresh" });
}

/** @param {AbortSignal} signal */
async function showView(signal) {
  const user = await getJson("/?user", signal);
  showHeader(user);
  const [, name = "", key = ""] = location.hash.match(/^#(\w+)(?:=(.*))?$/) ?? [];
  const named = location.hash === `#${name}=` ? undefined : VIEWS.get(name);
  await (named ?? showFolder)({ area, user, uploads, signal }, named ? decoded(key) : "");
}

/** @param {User} user */
function showHeader(user) {
  const sections = SECTIONS.filter(({ isFor }) => isFor(user));
  const current = sections.find(({ href }) => href === location.hash) ?? sections[0];
  const links = sections.map(({ text, href }) => element("a", { href, ariaCurrent: href === current.href ? "true" : null }, text));
  fill(byId("sections"), ...(links.length > 1 ? links : []));
  const signOut = () => {
    uploads.clear();
    setCredential(null);
    return show();
  };
  if (user.name === null) fill(byId("account"), button("Sign in", () => askToSignIn({ isOptional: true })));
  else fill(byId("account"), `${user.name} · ${user.role}${isSigned() ? " · access key" : ""}`, button("Sign out", signOut));
}

/** @param {Parameters<typeof showSignIn>[1]} state */
function askToSignIn(state) {
  nextView();
  setCredential(null);
  area.ariaBusy = null;
  fill(byId("sections"));
  fill(byId("account"));
  showSignIn(area, state);
}

/** The second half of a double click would repeat a change, or answer a question that the first has opened. @param {MouseEvent} event */
function dropSecondClick(event) {
  if (event.detail < 2 || !(event.target instanceof HTMLButtonElement)) return;
  event.preventDefault();
  event.stopPropagation();
}

// Otherwise a file that is dropped beside a folder would replace the page.
for (const type of ["dragover", "drop"]) addEventListener(type, event => event.preventDefault());
addEventListener("click", dropSecondClick, { capture: true });
addEventListener("refresh", show);
addEventListener("hashchange", show);
await show();
