// SHA-256 (FIPS 180-4) and HMAC (RFC 2104), of strings with one character for each byte.
// Browsers offer `crypto.subtle` only with HTTPS or on localhost, and a node in a private network has neither.

const BLOCK_BYTES = 64;

/** @type {number[]} */
const PRIMES = [];
for (let number = 2; PRIMES.length < 64; number++) {
  if (PRIMES.every(prime => number % prime !== 0)) PRIMES.push(number);
}

/** Returns the first 32 bits after the point. @param {number} root */
const fraction = root => ((root % 1) * 2 ** 32) | 0;
const FIRST_STATE = PRIMES.slice(0, 8).map(prime => fraction(Math.sqrt(prime)));
const ROUND_CONSTANTS = PRIMES.map(prime => fraction(Math.cbrt(prime)));

/** @param {number} word @param {number} bits */
const rotated = (word, bits) => (word >>> bits) | (word << (32 - bits));

/** Returns the state after a block. @param {number[]} state @param {DataView} message @param {number} start */
function compress(state, message, start) {
  const words = Array.from({ length: 16 }, (_, at) => message.getInt32(start + 4 * at));
  for (let at = 16; at < 64; at++) {
    const far = words[at - 15];
    const near = words[at - 2];
    const mixed = (rotated(far, 7) ^ rotated(far, 18) ^ (far >>> 3)) + (rotated(near, 17) ^ rotated(near, 19) ^ (near >>> 10));
    words.push((words[at - 16] + words[at - 7] + mixed) | 0);
  }
  const last = words.reduce(([a, b, c, d, e, f, g, h], word, at) => {
    const first = h + (rotated(e, 6) ^ rotated(e, 11) ^ rotated(e, 25)) + ((e & f) ^ (~e & g)) + ROUND_CONSTANTS[at] + word;
    const second = (rotated(a, 2) ^ rotated(a, 13) ^ rotated(a, 22)) + ((a & b) ^ (a & c) ^ (b & c));
    return [(first + second) | 0, a, b, c, (d + first) | 0, e, f, g];
  }, state);
  return state.map((word, at) => (word + last[at]) | 0);
}

/** @param {string} bytes */
export function sha256(bytes) {
  // The bytes, the bit 1, zeros, and the number of bits in 8 bytes.
  const message = new DataView(new ArrayBuffer(Math.ceil((bytes.length + 9) / BLOCK_BYTES) * BLOCK_BYTES));
  for (let at = 0; at < bytes.length; at++) message.setUint8(at, bytes.charCodeAt(at));
  message.setUint8(bytes.length, 0x80);
  message.setBigUint64(message.byteLength - 8, BigInt(8 * bytes.length));
  let state = FIRST_STATE;
  for (let start = 0; start < message.byteLength; start += BLOCK_BYTES) state = compress(state, message, start);
  return String.fromCharCode(...state.flatMap(word => [24, 16, 8, 0].map(bits => (word >>> bits) & 0xff)));
}

/** @param {string} key @param {string} bytes */
export function hmac(key, bytes) {
  const block = (key.length > BLOCK_BYTES ? sha256(key) : key).padEnd(BLOCK_BYTES, "\0");
  /** @param {number} mask */
  const masked = mask => block.replace(/[^]/g, byte => String.fromCharCode(byte.charCodeAt(0) ^ mask));
  return sha256(masked(0x5c) + sha256(masked(0x36) + bytes));
}
