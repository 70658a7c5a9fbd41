// @ts-check
// Requests to the JSON gateway. Its 64-bit numbers are strings, and become bigints here.

import { ApiError, send } from '../api.js';

/**
 * @typedef {import('./bytes.js').Bytes} Bytes
 * @typedef {{from: Bytes, to: Bytes}} Range `to` is excluded; it is empty for one key, and a zero byte for no end.
 * @typedef {{key: Bytes, value: Bytes, created: bigint, modified: bigint, version: bigint, lease: bigint}} KeyValue
 * @typedef {{isDeletion: boolean, key: Bytes, revision: bigint}} Change
 * @typedef {{id: bigint, granted: bigint, deadline: number, keys: Bytes[] | null}} Lease
 *   `deadline` is on the clock of this page; `keys` is null if the user may not read all of them.
 */

/**
 * Returns whether a request was refused because of its user, or for lack of one.
 * @param {unknown} error
 */
export const isDenied = (error) => error instanceof Error && /permission denied|user name is empty/.test(error.message);

/**
 * Returns whether a read failed because its revision is compacted.
 * @param {unknown} error
 */
export const isCompacted = (error) => error instanceof Error && /revision has been compacted/.test(error.message);

/**
 * Returns the message of anything that was thrown.
 * @param {unknown} error
 */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/**
 * Returns the range of the keys that begin with a prefix.
 * @param {Bytes} prefix
 * @returns {Range}
 */
export function rangeOf(prefix) {
  let last = prefix.length - 1;
  while (prefix[last] === '\xff') last -= 1;
  const to = last < 0 ? '\0' : prefix.slice(0, last) + String.fromCharCode(prefix.charCodeAt(last) + 1);
  return { from: prefix || '\0', to };
}

/** @type {(path: string, messages: object[], signal?: AbortSignal) => Promise<Response>} */
const post = (path, messages, signal) => (
  send(`/v3/${path}`, { method: 'POST', body: messages.map((message) => JSON.stringify(message)).join('\n'), signal }));

/** @type {(path: string, body: object, signal?: AbortSignal) => Promise<any>} */
const call = async (path, body, signal) => (await post(path, [body], signal)).json();

/** @param {Range} range */
const encodeRange = ({ from, to }) => ({ key: btoa(from), range_end: btoa(to) });

/** @type {(json: Record<string, string | undefined>) => KeyValue} */
const toKeyValue = (json) => ({
  key: atob(json.key ?? ''),
  value: atob(json.value ?? ''),
  created: BigInt(json.create_revision ?? 0),
  modified: BigInt(json.mod_revision ?? 0),
  version: BigInt(json.version ?? 0),
  lease: BigInt(json.lease ?? 0),
});

/**
 * Reads the first keys of a range, as this member has them. `count` is the number of all keys in the range.
 * @param {Range} range
 * @param {{limit: number, revision?: bigint, keysOnly?: boolean, signal?: AbortSignal}} options
 * @returns {Promise<{keys: KeyValue[], count: number, revision: bigint}>}
 */
export async function readRange(range, { limit, revision = 0n, keysOnly = false, signal }) {
  const request = { ...encodeRange(range), limit, revision: String(revision), keys_only: keysOnly, serializable: true };
  const { kvs = [], count = 0, header } = await call('kv/range', request, signal);
  return { keys: kvs.map(toKeyValue), count: Number(count), revision: BigInt(header.revision) };
}

/**
 * Reads a key at a revision; returns null if it did not exist.
 * @param {Bytes} key
 * @param {bigint} revision
 * @param {AbortSignal} [signal]
 * @returns {Promise<KeyValue | null>}
 */
export const readKey = async (key, revision, signal) => (
  (await readRange({ from: key, to: '' }, { limit: 1, revision, signal })).keys[0] ?? null);

/**
 * Writes a key, or deletes it for null, if it is still as it was `seen` (null: absent). Returns the key as it is now.
 * @param {Bytes} key
 * @param {KeyValue | null} seen
 * @param {{value: Bytes, lease: bigint} | null} next
 * @returns {Promise<{isWritten: boolean, current: KeyValue | null}>}
 */
export async function writeKey(key, seen, next) {
  const named = { key: btoa(key) };
  // Naming a lease needs the right to write all of its keys; keeping one does not.
  const lease = seen && seen.lease === next?.lease ? { ignore_lease: true } : { lease: String(next?.lease) };
  const write = next ? { request_put: { ...named, value: btoa(next.value), ...lease } } : { request_delete_range: named };
  const read = { request_range: named };
  const { succeeded = false, responses } = await call('kv/txn', {
    compare: [{ ...named, target: 'MOD', result: 'EQUAL', mod_revision: String(seen?.modified ?? 0) }],
    success: [write, read],
    failure: [read],
  });
  const found = responses.at(-1).response_range.kvs?.[0];
  return { isWritten: succeeded, current: found ? toKeyValue(found) : null };
}

/**
 * Returns the ids of all leases, sorted.
 * @returns {Promise<bigint[]>}
 */
export async function listLeases() {
  /** @type {{leases?: {ID: string}[]}} */
  const { leases = [] } = await call('lease/leases', {});
  return leases.map(({ ID }) => BigInt(ID)).sort((one, other) => (one < other ? -1 : 1));
}

/**
 * Reads a lease; returns null if it has ended.
 * @param {bigint} id
 * @param {boolean} withKeys
 * @returns {Promise<Lease | null>}
 */
export async function readLease(id, withKeys) {
  try {
    const { TTL = 0, grantedTTL = 0, keys = [] } = await call('lease/timetolive', { ID: String(id), keys: withKeys });
    if (Number(TTL) < 0) return null;
    const deadline = performance.now() + Number(TTL) * 1000;
    return { id, granted: BigInt(grantedTTL), deadline, keys: withKeys ? keys.map(atob).sort() : null };
  } catch (error) {
    if (withKeys && isDenied(error)) return readLease(id, false);
    throw error;
  }
}

/**
 * Watches a range from a revision on. Returns when the stream ends or that revision is compacted, and throws when the
 * connection fails or the watch is refused.
 * @param {Range} range
 * @param {{since: bigint, signal: AbortSignal, opened: () => void, receive: (changes: Change[]) => void}} options
 * @returns {Promise<{isCompacted: boolean}>}
 */
export async function watch(range, { since, signal, opened, receive }) {
  const request = { create_request: { ...encodeRange(range), start_revision: String(since) } };
  for await (const result of readWatch([request], signal)) {
    if (result.compact_revision) return { isCompacted: true };
    if (result.created) opened();
    if (result.events) receive(result.events.map(toChange));
  }
  return { isCompacted: false };
}

/**
 * Returns the revisions from `since` on at which a key was deleted, and whether some of that time is compacted.
 * @param {Bytes} key
 * @param {bigint} since
 * @param {AbortSignal} signal
 * @returns {Promise<{revisions: bigint[], isCompacted: boolean}>}
 */
export async function listDeletions(key, since, signal) {
  const request = { create_request: { key: btoa(key), start_revision: String(since), filters: ['NOPUT'] } };
  /** @type {bigint[]} */
  const revisions = [];
  for await (const { compact_revision: compacted, created, events } of readWatch([request, { progress_request: {} }], signal)) {
    if (compacted) return { ...await listDeletions(key, BigInt(compacted), signal), isCompacted: true };
    // The progress follows the last past event.
    if (!created && !events) return { revisions, isCompacted: false };
    for (const event of events ?? []) revisions.push(toChange(event).revision);
  }
  throw new ApiError('The member has ended the watch.');
}

/**
 * Sends the requests of a watch stream, and yields its responses; throws when a watch is refused.
 * @param {object[]} requests
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<any>}
 */
async function* readWatch(requests, signal) {
  const reader = (await post('watch', requests, signal)).body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  try {
    for (let read = await reader?.read(); read && !read.done; read = await reader?.read()) {
      const lines = read.value.split('\n');
      lines[0] = rest + lines[0];
      rest = lines.pop() ?? '';
      for (const { result, error } of lines.filter(Boolean).map((line) => JSON.parse(line))) {
        if (error || (result.canceled && !result.compact_revision)) throw new ApiError(error?.message ?? result.cancel_reason);
        yield result;
      }
    }
  } finally {
    reader?.cancel().catch(() => {});
  }
}

/** @type {(event: {type?: string, kv: Record<string, string>}) => Change} */
const toChange = ({ type, kv }) => ({ isDeletion: type === 'DELETE', key: atob(kv.key), revision: BigInt(kv.mod_revision) });
