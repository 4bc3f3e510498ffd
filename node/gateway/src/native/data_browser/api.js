// Requests to the HTTP API of the node, with the token or the access key that the person has entered.

import { forPage } from "./advice.js";
import { encoded } from "./keys.js";
import { followClock, now, signatureHeaders } from "./signing.js";

/**
 * @typedef {import("./keys.js").Named} Named
 * @typedef {{ role: string, prefix: Named | null }} Grant
 * @typedef {{ name: string | null, role: string, prefixes: Named[], grants: Grant[], can_share: boolean,
 *   anonymous_role: string | null, objects_only?: true }} User
 * @typedef {Named & { revision: string, value_bytes: number, written_at: number | null, expires_at: number | null, public?: true }} Item
 * @typedef {{ items: Item[], folders?: Named[], next: string | null }} Page
 * @typedef {Named & { keys: number, value_bytes: number }} Sum
 * @typedef {{ folders: Sum[], total: Sum }} Usage
 * @typedef {{ token: string } | import("./signing.js").AccessKey} Credential
 */

/** The storage belongs to this tab. Stored files cannot reach it: the node puts each into a sandbox. */
const CREDENTIAL = "kvnode-credential";
/** Error of this computer's clock from which on it may have caused a refusal, in seconds. */
const SKEW_SECONDS = 60;
export const NO_ANSWER = "The node does not answer. Check that it runs, and try again.";
const UNCONFIRMED = "The node has not confirmed the change, but it may have happened. Look at the page before you try again.";
/** Statuses after which the result of a request is unknown. */
const OF_LOST_ANSWER = [0, 502, 504];

/** A refusal of the node, or its silence: then the status is 0. */
export class ApiError extends Error {
  /** @param {number} status @param {string} message @param {object} [question] The node wants it confirmed. */
  constructor(status, message, question) {
    super(message);
    this.status = status;
    this.question = question;
  }

  /** @param {number} status @param {string} body */
  static ofAnswer(status, body) {
    try {
      const { error, question } = JSON.parse(body);
      return new ApiError(status, forPage(String(error)), question);
    } catch {
      return new ApiError(status, `The request has failed with status ${status}.`);
    }
  }
}

/** The failure of a change that the node may have made. */
export class UnconfirmedChange extends ApiError {
  constructor() {
    super(0, UNCONFIRMED);
  }
}

/** Returns the error for a failed change. @param {ApiError} error */
export const ofChange = error => (OF_LOST_ANSWER.includes(error.status) ? new UnconfirmedChange() : error);

/** @param {unknown} error @param {number} status */
export const hasStatus = (error, status) => error instanceof ApiError && error.status === status;

/** @returns {Credential | null} */
const credential = () => JSON.parse(sessionStorage.getItem(CREDENTIAL) ?? "null");

/** @param {Credential | null} next */
export const setCredential = next => (next ? sessionStorage.setItem(CREDENTIAL, JSON.stringify(next)) : sessionStorage.removeItem(CREDENTIAL));

export const hasCredential = () => credential() !== null;

/** Returns true if the person has entered an access key. The node then allows only what S3 offers. */
export const isSigned = () => "accessKey" in (credential() ?? {});

/** Returns the key that signs for S3; null if the user has none. @param {User} user */
export function s3Key({ name, can_share }) {
  const own = credential();
  if (!own || !can_share || name === null) return null;
  return "token" in own ? { accessKey: name, secretKey: own.token } : own;
}

/**
 * Returns the headers of a request, together with its token or signature.
 * @param {string} method @param {string} path @param {Record<string, string>} headers @param {unknown} body
 * @returns {Record<string, string>}
 */
export function authorized(method, path, headers, body) {
  const own = credential();
  if (!own) return headers;
  return { ...headers, ...("token" in own ? { Authorization: `Bearer ${own.token}` } : signatureHeaders(own, "kvnode", method, path, headers, body)) };
}

/** Returns the path of a request. The key is in the query, because browsers remove `..` from a path. @param {string} key */
export const pathOf = (key, query = "") => `/?key=${encoded(key)}${query && `&${query}`}`;

/**
 * Returns the answer, if it is a success.
 * @param {string} path
 * @param {Omit<RequestInit, "headers"> & { headers?: Record<string, string> }} options
 */
export async function request(path, options = {}) {
  const { method = "GET" } = options;
  const failure = (/** @type {ApiError} */ error) => (method === "GET" || method === "HEAD" ? error : ofChange(error));
  const send = async () => {
    const headers = authorized(method, path, options.headers ?? {}, options.body);
    const answer = await fetch(path, { ...options, headers, cache: "no-store" }).catch(error => {
      throw options.signal?.aborted ? error : failure(new ApiError(0, NO_ANSWER));
    });
    followClock(answer);
    return answer;
  };
  const signedAt = now();
  let answer = await send();
  // The node has done nothing, and its answer has corrected the time.
  if (answer.status === 401 && isSigned() && Math.abs(now() - signedAt) > SKEW_SECONDS) answer = await send();
  if (!answer.ok) throw failure(ApiError.ofAnswer(answer.status, await answer.text()));
  return answer;
}

/** @param {string} path @param {AbortSignal} [signal] */
export const getJson = async (path, signal) => (await request(path, { signal })).json();
