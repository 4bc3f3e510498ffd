// Signs the person in, and shows the view that the fragment of the URL names: `#list=PREFIX`, `#deleted=FOLDER` or `#key=KEY`.

import { getJson, hasStatus, hasToken, setToken } from "./api.js";
import { bar, button, byId, element, errorBox, fill, heading } from "./dom.js";
import { showFolder } from "./folder.js";
import { decoded } from "./keys.js";
import { showObject } from "./object.js";
import { UploadQueue } from "./uploads.js";
import { showDeleted } from "./versions.js";

/**
 * What each view gets. The signal is aborted when the person leaves the view.
 * @typedef {{ area: HTMLElement, user: import("./api.js").User, uploads: UploadQueue, signal: AbortSignal }} View
 */

const uploads = new UploadQueue(byId("uploads"));
let shownView = new AbortController();

/** Ends the current view, and returns the signal of the next one. */
function nextView() {
  shownView.abort();
  shownView = new AbortController();
  return shownView.signal;
}

async function show() {
  const signal = nextView();
  const area = byId("view");
  try {
    const user = await getJson("/?user", signal);
    showAccount(user);
    const [, kind, key = ""] = location.hash.match(/^#(list|key|deleted)=(.*)/) ?? [];
    const view = { area, user, uploads, signal };
    if (kind === "deleted" && key) await showDeleted(view, decoded(key));
    else await (kind === "key" && key ? showObject(view, decoded(key)) : showFolder(view, decoded(key)));
  } catch (error) {
    if (signal.aborted) return;
    if (hasStatus(error, 401)) return showSignIn(hasToken() ? "This node does not know the token." : "");
    fill(area, heading("No answer"), errorBox(error), button("Try again", show));
  }
}

/** @param {import("./api.js").User} user */
function showAccount({ name, role }) {
  const signOut = () => {
    uploads.clear();
    setToken(null);
    return show();
  };
  if (name === null) fill(byId("account"), button("Sign in", () => showSignIn("")));
  else fill(byId("account"), `${name} · ${role}`, button("Sign out", signOut));
}

/** @param {string} refusal */
function showSignIn(refusal) {
  nextView();
  setToken(null);
  const token = element("input", { type: "password", ariaLabel: "Token", placeholder: "kvnode_…", required: true });
  const form = element(
    "form",
    { className: "sign-in" },
    heading("Sign in"),
    element("p", {}, "Enter your token, or your secret key for S3. ", element("code", {}, "kvadmin user add"), " creates one."),
    bar(token, element("button", { className: "primary" }, "Sign in")),
    refusal && errorBox(refusal),
    element("p", { className: "soft" }, "The token stays in this tab until you sign out or close it."),
  );
  form.onsubmit = event => {
    event.preventDefault();
    if (!/^kvnode_[\da-f]{64}$/i.test(token.value.trim())) {
      return showSignIn("This is no token. A token consists of kvnode_ and 64 hexadecimal digits.");
    }
    setToken(token.value.trim());
    return show();
  };
  fill(byId("account"));
  fill(byId("view"), form);
  token.focus();
}

// Otherwise a file that is dropped beside a folder would replace the page.
for (const type of ["dragover", "drop"]) addEventListener(type, event => event.preventDefault());
addEventListener("refresh", show);
addEventListener("hashchange", async () => {
  await show();
  // Keyboards and screen readers continue at the new heading.
  if (document.activeElement === document.body) byId("view").querySelector("h1")?.focus();
});
await show();
