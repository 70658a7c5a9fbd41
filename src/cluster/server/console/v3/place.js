// @ts-check
// The part of the page's URL that names a place in the v3 keyspace: "#v3/keys?prefix=/a/&key=/a/b", "#v3/leases".

import { rangeOf } from './api.js';
import { fromEscaped, toEscaped } from './bytes.js';

/**
 * @typedef {import('./bytes.js').Bytes} Bytes
 * @typedef {object} Place
 * @property {'keys' | 'leases'} list
 * @property {Bytes} [prefix] The prefix of the listed keys.
 * @property {Bytes} [from] With `to`, the range of the listed keys if that is not a prefix.
 * @property {Bytes} [to]
 * @property {string} [search] A part of the names of the listed keys, with escapes.
 * @property {Bytes} [key] The open key.
 * @property {bigint} [lease] The open lease.
 */

const BYTE_FIELDS = /** @type {const} */ (['prefix', 'from', 'to', 'key']);

/**
 * Returns the id of a lease as etcdctl prints it; nothing for no lease.
 * @param {bigint} id
 */
export const formatLease = (id) => (id === 0n ? '' : id.toString(16).padStart(id > 0n ? 16 : 0, '0'));

/**
 * Reverses `formatLease`; throws for any other text.
 * @param {string} text
 */
export function parseLease(text) {
  const [, sign, digits] = /^(-?)([0-9a-f]{0,16})$/i.exec(text.trim()) ?? [];
  const id = BigInt(`0x0${digits ?? ''}`) * (sign ? -1n : 1n);
  if (digits === undefined || id !== BigInt.asIntN(64, id)) throw new Error('The id of a lease is a hexadecimal number of 64 bits.');
  return id;
}

/**
 * Returns the URL of a place.
 * @param {Place} place
 */
export function toHash(place) {
  const query = new URLSearchParams();
  for (const field of BYTE_FIELDS) {
    const bytes = place[field];
    if (bytes) query.set(field, toEscaped(bytes));
  }
  if (place.search) query.set('search', place.search);
  if (place.lease) query.set('lease', formatLease(place.lease));
  return `#v3/${place.list}?${query}`.replaceAll('%2F', '/').replace(/\?$/, '');
}

/**
 * Returns the place that a URL names; throws if it is malformed.
 * @param {string} hash
 */
export function fromHash(hash) {
  const query = new URLSearchParams(hash.replace(/^[^?]*/, ''));
  /** @type {Place} */
  const place = { list: hash.startsWith('#v3/leases') ? 'leases' : 'keys', lease: parseLease(query.get('lease') ?? '') };
  for (const field of BYTE_FIELDS) place[field] = fromEscaped(query.get(field) ?? '');
  place.search = query.get('search') ?? '';
  return place;
}

/**
 * Returns the range that a place lists.
 * @param {Place} place
 */
export const toRange = ({ prefix = '', from, to = '' }) => (from ? { from, to } : rangeOf(prefix));

/**
 * Returns the place that lists a range.
 * @param {import('./api.js').Range} range
 * @returns {Place}
 */
export function fromRange({ from, to }) {
  const prefix = from === '\0' ? '' : from;
  return rangeOf(prefix).to === to ? { list: 'keys', prefix } : { list: 'keys', from: from || '\0', to };
}

/**
 * Describes the keys that a place lists.
 * @param {Place} place
 */
export function describe({ prefix = '', from, to }) {
  if (!from) return prefix ? `${toEscaped(prefix)}*` : 'all keys';
  if (!to) return toEscaped(from);
  return to === '\0' ? `${toEscaped(from)} and above` : `${toEscaped(from)} up to ${toEscaped(to)}`;
}
