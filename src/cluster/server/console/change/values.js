// @ts-check
// The values that the keys of a failed change have now.

import { ApiError, KEY_NOT_FOUND, read } from '../api.js';
import { element } from '../dom.js';
import { createLines } from '../hosts/elements.js';
import { toHash as toTreeHash } from '../paths.js';
import { nameKey, toBytes } from '../recorded.js';
import { MASK, isSecret, readSecretMarks } from '../secrets.js';
import { messageOf, readKey } from '../v3/api.js';
import { fromText, toDisplay, toPreview } from '../v3/bytes.js';
import { toHash as toV3Hash } from '../v3/place.js';

/**
 * @typedef {import('../recorded.js').RecordedChange} RecordedChange
 * @typedef {import('../v3/bytes.js').Bytes} Bytes
 * @typedef {{diff: import('../recorded.js').KeyDiff, value?: Bytes | null, error?: string}} CurrentValue The value is null if the key does not exist.
 */

/** The number of keys that are read. */
const KEYS_MAX = 10;

/** @type {(change: RecordedChange) => Promise<CurrentValue[]>} */
export async function readCurrentValues({ api, keys }) {
  const values = await Promise.all(keys.slice(0, KEYS_MAX).map((diff) => (
    readValue(api, toBytes(diff.key)).then((value) => ({ diff, value }), (error) => ({ diff, error: messageOf(error) })))));
  await readSecretMarks();
  return values;
}

/** @type {(api: RecordedChange['api'], key: Bytes) => Promise<Bytes | null>} */
async function readValue(api, key) {
  if (api === 'v3') return (await readKey(key, 0n))?.value ?? null;
  try {
    return fromText((await read(toDisplay(key))).node.value ?? '');
  } catch (error) {
    if (error instanceof ApiError && error.code === KEY_NOT_FOUND) return null;
    throw error;
  }
}

/**
 * Creates a line for each key, with a link to it.
 * @type {(change: RecordedChange, values: CurrentValue[]) => HTMLElement | null}
 */
export function createCurrentValues(change, values) {
  return createLines(values.map((current) => {
    const key = toBytes(current.diff.key);
    const href = change.api === 'v3' ? toV3Hash({ list: 'keys', prefix: key, key }) : toTreeHash(toDisplay(key), false);
    return element('span', {}, element('a', { href, class: 'code' }, nameKey(current.diff.key)), ...describeValue(change, current));
  }));
}

/** @type {(change: RecordedChange, current: CurrentValue) => (HTMLElement | string)[]} */
function describeValue(change, { diff, value, error }) {
  if (value === undefined) return [` cannot be read: ${error}`];
  if (value === null) return [' does not exist.'];

  const key = toBytes(diff.key);
  if (change.isSecret || (change.api === 'v3' ? isSecret('v3', key, value) : isSecret('v2', toDisplay(key), value))) return [` is ${MASK}`];

  let comparison = '';
  if (diff.after !== undefined && value === toBytes(diff.after)) comparison = ', which this change has written';
  else if (diff.before !== undefined && value === toBytes(diff.before)) comparison = ', as before this change';
  return [' is ', element('bdi', { class: 'code' }, toPreview(value)), comparison];
}
