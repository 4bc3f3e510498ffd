// Requests to the HTTP API of the node, with the token that the person has entered.

import { encoded } from "./keys.js";

/**
 * @typedef {import("./keys.js").Named} Named
 * @typedef {{ name: string | null, role: string, prefixes: Named[], can_share: boolean }} User
 * @typedef {Named & { revision: string, value_bytes: number, written_at: number | null, expires_at: number | null }} Item
 * @typedef {{ items: Item[], folders?: Named[], next: string | null }} Page
 * @typedef {Named & { keys: number, value_bytes: number }} Sum
 * @typedef {{ folders: Sum[], total: Sum }} Usage
 */

/** The storage belongs to this tab. Stored files cannot reach it: the node puts each into a sandbox. */
const TOKEN = "kvnode-token";
export const NO_ANSWER = "The node does not answer. Check that it runs, and try again.";

/** A refusal of the node, or its silence: then the status is 0. */
export class ApiError extends Error {
  /** @param {number} status @param {string} message */
  constructor(status, message) {
    super(message);
    this.status = status;
  }

  /** @param {number} status @param {string} body */
  static ofAnswer(status, body) {
    try {
      return new ApiError(status, String(JSON.parse(body).error));
    } catch {
      return new ApiError(status, `The request has failed with status ${status}.`);
    }
  }
}

/** @param {unknown} error @param {number} status */
export const hasStatus = (error, status) => error instanceof ApiError && error.status === status;

export const hasToken = () => sessionStorage.getItem(TOKEN) !== null;

/** @param {string | null} token */
export const setToken = token => (token === null ? sessionStorage.removeItem(TOKEN) : sessionStorage.setItem(TOKEN, token));

/** @returns {Record<string, string>} */
export const credentials = () => (hasToken() ? { Authorization: `Bearer ${sessionStorage.getItem(TOKEN)}` } : {});

/** Returns the path of a request. The key is in the query, because browsers remove `..` from a path. @param {string} key */
export const pathOf = (key, query = "") => `/?key=${encoded(key)}${query && `&${query}`}`;

/**
 * Returns the answer, if it is a success.
 * @param {string} path
 * @param {Omit<RequestInit, "headers"> & { headers?: Record<string, string> }} options
 */
export async function request(path, options = {}) {
  const headers = { ...credentials(), ...options.headers };
  const answer = await fetch(path, { ...options, headers, cache: "no-store" }).catch(error => {
    throw options.signal?.aborted ? error : new ApiError(0, NO_ANSWER);
  });
  if (!answer.ok) throw ApiError.ofAnswer(answer.status, await answer.text());
  return answer;
}

/** @param {string} path @param {AbortSignal} [signal] */
export const getJson = async (path, signal) => (await request(path, { signal })).json();
