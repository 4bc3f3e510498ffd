// Shows the view that the fragment of the URL names, such as `#list=PREFIX`, or else asks the person to sign in.

import { getJson, hasCredential, hasStatus, isSigned, setCredential } from "./api.js";
import { button, byId, count, element, errorBox, fill, heading, openDialog, whileBusy } from "./dom.js";
import { DownloadQueue } from "./downloads.js";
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
 * @typedef {{ pages: number, scroll: number, selected: Set<string> }} Place
 *   State of one entry of the browser's history. It outlasts a redraw and the Back button.
 * @typedef {{ area: HTMLElement, user: User, uploads: UploadQueue, downloads: DownloadQueue, place: Place, isRedraw: boolean,
 *   signal: AbortSignal }} View
 *   What each view gets. The signal is aborted when the person leaves the view, or it is drawn again.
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
const uploads = new UploadQueue(byId("uploads"), area, showUploaded);
const downloads = new DownloadQueue(byId("downloads"));
let shownView = new AbortController();
/** The places of this sign-in, by the state of their history entries. @type {Map<number, Place>} */
const places = new Map();
/** @type {Place | null} */
let shownPlace = null;

function currentPlace() {
  if (history.state === null) history.replaceState(Math.random(), "");
  const place = places.get(history.state) ?? { pages: 1, scroll: 0, selected: new Set() };
  places.set(history.state, place);
  return place;
}

/** Returns the function of the view that the fragment names, and its key. */
function route() {
  const [, name = "", key = ""] = location.hash.match(/^#(\w+)(?:=(.*))?$/) ?? [];
  const named = location.hash === `#${name}=` ? undefined : VIEWS.get(name);
  return { draw: named ?? showFolder, key: named ? decoded(key) : "" };
}

/** Leaves the view of another file alone: a redraw would stop its sound or video. @param {Set<string>} keys */
function showUploaded(keys) {
  const { draw, key } = route();
  if (draw === showObject ? keys.has(key) : draw !== showPast) show(new Event("refresh"));
}

/** Ends the current view, and returns the signal of the next one. */
function nextView() {
  shownView.abort();
  shownView = new AbortController();
  return shownView.signal;
}

/** @param {Event} [event] */
async function show(event) {
  const signal = nextView();
  const place = currentPlace();
  if (shownPlace) shownPlace.scroll = scrollY;
  // The old view stays until the new one is complete, and fades if that takes long.
  area.ariaBusy = "true";
  try {
    await whileBusy(showView(place, signal));
  } catch (error) {
    if (signal.aborted) return;
    if (hasStatus(error, 421)) return askToSignIn({ isHostUnknown: true });
    // 501: the node has turned S3 off, and with it all access keys.
    if (hasStatus(error, 401) || hasStatus(error, 501)) return askToSignIn({ refusal: hasCredential() && error });
    fill(area, heading(hasStatus(error, 0) ? "No answer" : "This cannot be shown"), errorBox(error), button("Try again", show));
  }
  if (signal.aborted) return;
  area.ariaBusy = null;
  if (place !== shownPlace) scrollTo(0, place.scroll);
  shownPlace = place;
  // Keyboards and screen readers continue at the new heading.
  if (event && document.activeElement === document.body) area.querySelector("h1")?.focus({ preventScroll: true });
}

/** @param {Place} place @param {AbortSignal} signal */
async function showView(place, signal) {
  const user = await getJson("/?user", signal);
  showHeader(user);
  const { draw, key } = route();
  await draw({ area, user, uploads, downloads, place, isRedraw: place === shownPlace, signal }, key);
}

/** @param {User} user */
function showHeader(user) {
  const sections = SECTIONS.filter(({ isFor }) => isFor(user));
  const current = sections.find(({ href }) => href === location.hash) ?? sections[0];
  const links = sections.map(({ text, href }) => element("a", { href, ariaCurrent: href === current.href ? "true" : null }, text));
  fill(byId("sections"), ...(links.length > 1 ? links : []));
  const signOut = () => {
    endSignIn();
    show();
  };
  /** @param {string} text @param {() => void} change */
  const changeOfUser = (text, change) => button(text, () => afterTransfers(text, change));
  if (user.name === null) fill(byId("account"), changeOfUser("Sign in", () => askToSignIn({ isOptional: true })));
  else fill(byId("account"), `${user.name} · ${user.role}${isSigned() ? " · access key" : ""}`, changeOfUser("Sign out", signOut));
}

/** Returns a text such as "2 uploads and 1 download"; empty if none is unfinished. */
const unfinished = () =>
  [uploads.unfinished > 0 && count(uploads.unfinished, "upload"), downloads.unfinished > 0 && count(downloads.unfinished, "download")]
    .filter(Boolean)
    .join(" and ");

/** Asks first if a change of the user would cancel anything. @param {string} submit @param {() => void} change */
function afterTransfers(submit, change) {
  if (!unfinished()) return change();
  openDialog({ title: `${submit} now?`, content: [element("p", {}, `This cancels ${unfinished()}.`)], submit, isDanger: true, action: async () => change() });
}

/** Forgets all that belongs to the user, so that the next one can neither see nor continue it. */
function endSignIn() {
  uploads.clear();
  downloads.clear();
  places.clear();
  setCredential(null);
}

/** @param {Parameters<typeof showSignIn>[1]} state */
function askToSignIn(state) {
  const cancelled = unfinished();
  nextView();
  endSignIn();
  area.ariaBusy = null;
  fill(byId("sections"));
  fill(byId("account"));
  showSignIn(area, { ...state, cancelled });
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
addEventListener("beforeunload", event => unfinished() && event.preventDefault());
// The browser would scroll before the view has its rows.
history.scrollRestoration = "manual";
addEventListener("refresh", show);
addEventListener("hashchange", show);
await show();
