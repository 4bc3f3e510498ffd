// The view in which a person enters an access key with its secret key, or a token.

import { getJson, hasStatus, isSigned, setCredential } from "./api.js";
import { bar, button, element, errorBox, field, fill, heading, refresh, whileBusy } from "./dom.js";

const TOKEN = /^kvnode_[\da-f]{64}$/i;
const ACCESS_KEY = /^[\w.@-]+$/;

/** @param {"text" | "password"} type @param {AutoFill} autocomplete */
const input = (type, autocomplete) => element("input", { type, autocomplete, required: true, autocapitalize: "none", spellcheck: false });

/**
 * Returns a form that signs in if the node accepts what it has.
 * @param {string} submit @param {HTMLElement[]} fields @param {() => import("./api.js").Credential} read Throws for a mistake.
 */
function formOf(submit, fields, read) {
  const failure = element("div");
  const form = element("form", {}, ...fields, failure, bar(element("button", { className: "primary" }, submit)));
  form.onsubmit = async event => {
    event.preventDefault();
    fill(failure);
    try {
      setCredential(read());
      await whileBusy(getJson("/?user"));
      refresh();
    } catch (error) {
      if (!hasStatus(error, 401)) fill(failure, errorBox(error));
      else if (!isSigned()) fill(failure, errorBox("This node does not know the token."));
      else fill(failure, errorBox("The access key or the secret key is wrong."), element("p", { className: "soft" }, `The node says: ${/** @type {Error} */ (error).message}`));
      setCredential(null);
      Array.from(form.querySelectorAll("input")).at(-1)?.select();
    }
  };
  return form;
}

/**
 * @param {HTMLElement} area
 * @param {{ refusal?: unknown, isOptional?: boolean, isHostUnknown?: boolean, cancelled?: string }} state
 *   `refusal`: the reason for which the node has ended the last sign-in. `cancelled`: the transfers that have ended with it.
 */
export function showSignIn(area, { refusal, isOptional = false, isHostUnknown = false, cancelled }) {
  const accessKey = input("text", "username");
  const secretKey = input("password", "current-password");
  const token = input("password", "off");
  const keyFields = [field("Access key", accessKey, "The name of an S3 user. With Compose, it is app."), field("Secret key", secretKey, "With Compose, the value of KVNODE_S3_SECRET_KEY.")];
  const withKey = formOf("Sign in with the key", keyFields, () => {
    const name = accessKey.value.trim();
    // Unlike the secret key, the access key is sent.
    if (TOKEN.test(name) || !ACCESS_KEY.test(name)) throw new Error("This is no access key. An access key is the name of a user, such as app.");
    return { accessKey: name, secretKey: secretKey.value };
  });
  const tokenField = field("Token", token, "Quotas and users need the token of an administrator, such as that in node-admin.token in the data directory.");
  const withToken = formOf("Sign in with the token", [tokenField], () => {
    if (TOKEN.test(token.value.trim())) return { token: token.value.trim().toLowerCase() };
    throw new Error("This is no token, which consists of kvnode_ and 64 hexadecimal digits. Enter a secret key above, with its access key.");
  });
  const note = element("p", { className: "soft" }, "What you enter stays in this tab until you sign out or close it. A secret key is never sent.");
  const ofHost = isHostUnknown && element("p", { className: "soft" }, `If this node has no users, open it by its IP address, or add ${location.hostname} to web.hosts.`);
  const back = isOptional && bar(button("Go on without signing in", refresh));
  const loss = cancelled && element("p", { className: "warning" }, `The page has cancelled ${cancelled}.`);
  const parts = [heading("Sign in"), Boolean(refusal) && errorBox(refusal), loss, withKey, element("p", { className: "or" }, "or"), withToken, note, ofHost, back];
  fill(area, element("div", { className: "sign-in" }, ...parts));
  accessKey.focus();
}
