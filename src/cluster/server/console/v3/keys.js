// @ts-check
// The rows of one page of keys: all keys, folders and keys, or the keys that a search finds.

import { rangeOf, readKey, readRange } from './api.js';
import { toEscaped } from './bytes.js';
import { toRange } from './place.js';

/**
 * @typedef {import('./api.js').KeyValue} KeyValue
 * @typedef {import('./bytes.js').Bytes} Bytes
 * @typedef {import('./place.js').Place} Place
 * @typedef {{first: KeyValue, folder: Bytes, count: number}} Row A key, or with a `count` above 1 a folder.
 * @typedef {{rows: Row[], next: Bytes, following: number}} Scan `following` counts the keys from `next` on.
 */

/** The rows of a page. */
const ROWS_MAX = 100;

/** The names that one request reads, when it searches and when it skips folders. */
const SEARCH_BATCH = 2000;
const FOLDER_BATCH = 200;

/** The names that are searched for one page. */
const SEARCHED_MAX = 100_000;

/**
 * Returns whether the search of a place finds a key.
 * @type {(place: Place, key: Bytes) => boolean}
 */
export const isFound = ({ search = '' }, key) => toEscaped(key).toLowerCase().includes(search.toLowerCase());

/**
 * Reads the page that begins at `start`, or the first one. `known` are keys whose values need no request if they are unchanged.
 * @param {Place} place
 * @param {Bytes | undefined} start
 * @param {KeyValue[]} known
 * @returns {Promise<Scan & {revision: bigint}>}
 */
export async function readPage(place, start, known) {
  const { from, to } = toRange(place);
  const range = { from: start ?? from, to };
  const { keys, count, revision } = await readRange(range, { limit: ROWS_MAX });
  if (start === undefined && count <= ROWS_MAX) {
    const rows = keys.filter(({ key }) => isFound(place, key)).map((first) => ({ first, folder: '', count: 1 }));
    return { rows, next: '', following: 0, revision };
  }
  const scan = await (place.search ? search : fold)(place, range, revision);
  const values = new Map([...known, ...keys].map((key) => [key.key, key]));
  await Promise.all(scan.rows.filter((row) => row.count === 1).map(async (row) => {
    const kept = values.get(row.first.key);
    row.first = kept?.modified === row.first.modified ? kept : await readKey(row.first.key, revision) ?? row.first;
  }));
  return { ...scan, revision };
}

/** @type {(place: Place, range: import('./api.js').Range, revision: bigint) => Promise<Scan>} */
async function search(place, { from, to }, revision) {
  /** @type {Scan} */
  const scan = { rows: [], next: from, following: 1 };
  for (let searched = 0; scan.following > 0 && searched < SEARCHED_MAX; searched += SEARCH_BATCH) {
    const { keys, count } = await readRange({ from: scan.next, to }, { limit: SEARCH_BATCH, revision, keysOnly: true });
    scan.following = count;
    for (const first of keys) {
      if (isFound(place, first.key)) {
        if (scan.rows.length === ROWS_MAX) return scan;
        scan.rows.push({ first, folder: '', count: 1 });
      }
      [scan.next, scan.following] = [`${first.key}\0`, scan.following - 1];
    }
  }
  return scan;
}

/**
 * Makes one row of the keys that are equal up to the next slash after the prefix. It skips the rest of a long folder, whose
 * size follows from the number of keys after it.
 * @type {(place: Place, range: import('./api.js').Range, revision: bigint) => Promise<Scan>}
 */
async function fold({ prefix = '', from: isRange }, { from, to }, revision) {
  /** @type {Scan} */
  const scan = { rows: [], next: from, following: 0 };
  do {
    const { keys, count } = await readRange({ from: scan.next, to }, { limit: FOLDER_BATCH, revision, keysOnly: true });
    let row = scan.rows.at(-1);
    if (row) row.count += scan.following - count;
    scan.following = count;
    for (const first of keys) {
      // A slash that directly follows the prefix begins a name. A folder could reach beyond a range that is no prefix.
      const folder = isRange ? '' : first.key.slice(0, first.key.indexOf('/', prefix.length + 1) + 1);
      if (folder && folder === row?.folder) row.count += 1;
      else if (scan.rows.length === ROWS_MAX) return scan;
      else scan.rows.push(row = { first, folder, count: 1 });
      [scan.next, scan.following] = [folder ? rangeOf(folder).to : `${first.key}\0`, scan.following - 1];
    }
  } while (scan.following > 0);
  return scan;
}
