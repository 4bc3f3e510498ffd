// Signatures of AWS in version 4: for requests to the native API, and for links of S3. The secret key itself is never sent.

import { decoded, hex, isText, keyOfText } from "./keys.js";
import { hmac, sha256 } from "./sha256.js";

/**
 * @typedef {{ accessKey: string, secretKey: string }} AccessKey
 * @typedef {"s3" | "kvnode"} Service `kvnode` is the native API.
 */

const ALGORITHM = "AWS4-HMAC-SHA256";
const UNSIGNED_BODY = "UNSIGNED-PAYLOAD";

/** Time of the node minus that of this computer, whose clock may be wrong, in milliseconds. */
let clockOffset = 0;

/** Returns the time of the node in seconds since 1970. */
export const now = () => Math.floor((Date.now() + clockOffset) / 1000);

/** Takes over the time of an answer. @param {Response} answer */
export function followClock(answer) {
  const time = Date.parse(answer.headers.get("Date") ?? "");
  if (!Number.isNaN(time)) clockOffset = time - Date.now();
}

/** @param {string} bytes */
const hexOf = bytes => bytes.replace(/[^]/g, hex);

/** @param {string} bytes */
const escaped = bytes => bytes.replace(/[^\w.~-]/g, byte => `%${hex(byte).toUpperCase()}`);

/** @param {string[][]} pairs */
const byName = pairs => pairs.toSorted(([left], [right]) => (left < right ? -1 : 1));

/** @param {string[][]} parameters */
const queryOf = parameters => byName(parameters.map(pair => pair.map(escaped))).map(pair => pair.join("=")).join("&");

/** One signature, of the present time. */
class Signer {
  #secretKey;
  #scope;
  time = new Date(1000 * now()).toISOString().replace(/[-:]|\.\d+/g, "");

  /** @param {AccessKey} key @param {Service} service */
  constructor({ accessKey, secretKey }, service) {
    this.#secretKey = secretKey;
    this.#scope = `${this.time.slice(0, 8)}/us-east-1/${service}/aws4_request`;
    this.credential = `${accessKey}/${this.#scope}`;
  }

  /** @param {string[]} lines Those of the canonical request. */
  sign(lines) {
    const text = [ALGORITHM, this.time, this.#scope, hexOf(sha256(lines.join("\n")))].join("\n");
    return hexOf([...this.#scope.split("/"), text].reduce(hmac, keyOfText(`AWS4${this.#secretKey}`)));
  }
}

/**
 * Returns the headers that sign a request. The signature covers a body that is text; a file would have to be read twice.
 * @param {AccessKey} key @param {Service} service
 * @param {string} method @param {string} path @param {Record<string, string>} headers @param {unknown} body
 */
export function signatureHeaders(key, service, method, path, headers, body) {
  const signer = new Signer(key, service);
  const { host, pathname, search } = new URL(path, location.href);
  const parameters = Array.from(search.matchAll(/[?&]([^=&]+)=?([^&]*)/g), ([, ...pair]) => pair.map(text => decoded(text.replaceAll("+", " "))));
  const bodyHash = typeof body === "string" ? hexOf(sha256(keyOfText(body))) : UNSIGNED_BODY;
  const added = { "x-amz-content-sha256": bodyHash, "x-amz-date": signer.time };
  // A caching proxy may change the range.
  const all = Object.entries({ host, ...headers, ...added }).map(([name, text]) => [name.toLowerCase(), text]);
  const signed = byName(all.filter(([name]) => name !== "range"));
  const names = signed.map(([name]) => name).join(";");
  const tag = signer.sign([method, pathname, queryOf(parameters), ...signed.map(pair => pair.join(":")), "", names, bodyHash]);
  return { ...added, Authorization: `${ALGORITHM} Credential=${signer.credential}, SignedHeaders=${names}, Signature=${tag}` };
}

/** Returns the path of a key in S3; null if S3 cannot name it, or browsers would change the path. @param {string} key */
export function objectPath(key) {
  const names = key.split("/");
  const isObject = /^[^/]+\/[^]/.test(key) && isText(key) && names.every(name => name !== "." && name !== "..");
  return isObject ? `/${names.map(escaped).join("/")}` : null;
}

/**
 * Returns a URL with which anyone can read an object for some seconds.
 * @param {AccessKey} key @param {string} path A result of `objectPath`. @param {number} seconds
 * @param {Record<string, string | undefined>} parameters Further ones. Those without a text are left out.
 */
export function presigned(key, path, seconds, parameters) {
  const signer = new Signer(key, "s3");
  const query = queryOf([
    ["X-Amz-Algorithm", ALGORITHM],
    ["X-Amz-Credential", signer.credential],
    ["X-Amz-Date", signer.time],
    ["X-Amz-Expires", String(seconds)],
    ["X-Amz-SignedHeaders", "host"],
    ...Object.entries(parameters).flatMap(([name, text]) => (text ? [[name, text]] : [])),
  ]);
  const tag = signer.sign(["GET", path, query, `host:${location.host}`, "", "host", UNSIGNED_BODY]);
  return `${location.origin}${path}?${query}&X-Amz-Signature=${tag}`;
}
