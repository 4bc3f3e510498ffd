// Keys, and their forms in URLs and on the screen. A key is a string with one character for each byte, because it need not be UTF-8.

/** @typedef {{ key?: string, key_base64?: string }} Named An object of the HTTP API that has a key. */

const STRICT = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
/** The bytes of one character of UTF-8, or else any one byte. */
const CHARACTER = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^]/g;
/** Characters that cannot be seen, or that reorder the text around them. */
const HIDDEN = /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}\u200b\ufeff]/u;

/** @param {string} byte */
export const hex = byte => byte.charCodeAt(0).toString(16).padStart(2, "0");

/** @param {string} text */
export const keyOfText = text => Array.from(new TextEncoder().encode(text), byte => String.fromCharCode(byte)).join("");

/** @param {Named} named */
export const keyOf = named => (named.key_base64 === undefined ? keyOfText(named.key ?? "") : atob(named.key_base64));

/** @param {string} key */
const bytesOf = key => Uint8Array.from(key, byte => byte.charCodeAt(0));

/** Returns true if a key is UTF-8. @param {string} key */
export const isText = key => keyOfText(new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytesOf(key))) === key;

/** Returns a key as text. Bytes that cannot be shown become \xNN, as in kvadmin. @param {string} key */
export const shown = key =>
  key.replace(CHARACTER, bytes => {
    try {
      const text = STRICT.decode(bytesOf(bytes));
      if (!HIDDEN.test(text)) return text === "\\" ? "\\\\" : text;
    } catch {
      // These bytes are not UTF-8.
    }
    return Array.from(bytes, byte => `\\x${hex(byte)}`).join("");
  });

/** Returns a key as a part of a query or fragment. @param {string} key */
export const encoded = key => key.replace(/[^\w./-]/g, byte => `%${hex(byte)}`);

/** @param {string} text */
export const decoded = text => text.replace(/%([\da-f]{2})/gi, (_, digits) => String.fromCharCode(parseInt(digits, 16)));

/** Returns a key up to its last slash. @param {string} key */
export const folderOf = key => key.slice(0, key.lastIndexOf("/") + 1);

/** Returns the folder that contains a key or folder. @param {string} key */
export const parentOf = key => folderOf(key.slice(0, -1));

/** @param {string} prefix */
export const listLink = prefix => `#list=${encoded(prefix)}`;

/** @param {string} key */
export const keyLink = key => `#key=${encoded(key)}`;

/** @param {number} time Seconds since 1970. @param {string} key A key or a folder. */
export const pastLink = (time, key) => `#past=${time}/${encoded(key)}`;

/** @param {string} folder */
export const deletedLink = folder => `#deleted=${encoded(folder)}`;

/** @param {string} bucket With its slash. */
export const settingsLink = bucket => `#settings=${encoded(bucket)}`;
