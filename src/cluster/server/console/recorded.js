// @ts-check
// The replicated history of both keyspaces: changes with their time, caller and message.

import { ApiError, send } from './api.js';
import { byId, element, formatPlural, setText, showMessage } from './dom.js';
import { describeOutcome } from './outcome.js';
import { messageOf } from './v3/api.js';
import { fromText, toDisplay, toEscaped, toText } from './v3/bytes.js';
import { showDifference } from './value.js';

/**
 * @typedef {import('./v3/bytes.js').Bytes} Bytes
 * @typedef {string | {base64: string}} ByteString
 * @typedef {{key: ByteString, before?: ByteString, after?: ByteString}} KeyDiff
 * @typedef {object} RecordedChange
 * @property {number} id
 * @property {string} time
 * @property {string} by The caller that the member has verified.
 * @property {string} [claim] The name that the client has given, unverified.
 * @property {string} action
 * @property {'v2' | 'v3'} [api] It is absent from a record of administration.
 * @property {number} index The index or the revision just after the change.
 * @property {string} [message]
 * @property {string} [file]
 * @property {number} [undoes]
 * @property {import('./outcome.js').Outcome} [outcome]
 * @property {string[]} [exceptOn] The faulty hosts, if the change is in force on all others.
 * @property {number} [undoneBy]
 * @property {import('./change/events.js').EventStatus[]} [events]
 * @property {boolean} [isSecret]
 * @property {number} keyCount
 * @property {KeyDiff[]} keys
 * @property {boolean} hasValues
 * @property {boolean} isPartial
 * @typedef {{changes: RecordedChange[], more: boolean, tracked: {api: string, prefix: string}[], trackedKeys?: {api: string, key: string}[], watched?: object[], excluded?: object[]}} HistoryPage
 */

/** The number of changes that are read at once. */
const PAGE = 10;

/** The number of keys of a change that are shown. */
const KEYS_MAX = 10;

/** The time limit of a request, and the shortest time between two for a busy key, in milliseconds. */
const TIMEOUT = 10_000;
const PAUSE = 500;

/** The time before a request is repeated after a failure or for a pending outcome, in milliseconds. */
const RETRY_PAUSE = 1500;

/** The time for which a change without an outcome is read again, in milliseconds. The leader takes up a change only after its write. */
const INTAKE_TIME = 10_000;

/** @type {(error: unknown) => boolean} */
const isRefusal = (error) => error instanceof ApiError && error.status >= 400 && error.status < 500;

/** @type {(value: ByteString) => Bytes} */
export const toBytes = (value) => (typeof value === 'string' ? fromText(value) : atob(value.base64));

/** @type {(text: string) => HTMLElement} */
const createHint = (text) => element('p', { class: 'hint' }, text);

/**
 * Reads changes with their values, the latest first. Returns null if the cluster is too old to have a history.
 * @type {(query: Record<string, string>) => Promise<HistoryPage | null>}
 */
export async function readRecorded(query) {
  const url = `/v2/history?${new URLSearchParams({ ...query, values: 'true' })}`;
  try {
    return await (await send(url, { signal: AbortSignal.timeout(TIMEOUT) })).json();
  } catch (error) {
    if (error instanceof ApiError && [404, 501].includes(error.status)) return null;
    throw error;
  }
}

/**
 * Formats a time as `etcdctl history` does.
 * @param {string | number} time
 */
export const formatTime = (time) => new Date(time).toISOString().replace('T', ' ').replace(/\.\d+/, '');

/** @type {(time: string) => HTMLElement} */
export const createTime = (time) => element('time', { datetime: time, title: new Date(time).toLocaleString() }, formatTime(time));

/** @type {(change: RecordedChange) => HTMLElement} */
export const createAuthor = ({ by, claim }) => element(
  'span',
  {},
  element('strong', {}, element('bdi', {}, by)),
  claim && element('span', { class: 'hint' }, ' (claims to be ', element('bdi', {}, claim), ')'),
);

/** @type {(change: RecordedChange) => string} */
export const describeAction = ({ action, undoes }) => (undoes ? `undo of ${undoes}` : action);

/**
 * Returns the name of a key. That of a site's file is its source, as in "shop/files/etc/shop.env".
 * @param {ByteString} key
 */
export function nameKey(key) {
  const [, directory, encoded] = /^\/sites\/[^/]+\/services\/([^/]+\/files\/)([^/]+)$/.exec(toBytes(key)) ?? [];
  if (!directory) return toEscaped(toBytes(key));
  return toEscaped(directory + encoded.replace(/~([0-9A-F]{2})/g, (_, hex) => String.fromCharCode(parseInt(hex, 16))));
}

/**
 * Names the first key of a change, and counts the others.
 * @type {(change: RecordedChange) => HTMLElement | null}
 */
export function createKeyNames({ keys: [first], keyCount }) {
  if (!first) return null;

  const name = element('bdi', { class: 'code' }, nameKey(first.key));
  return element('span', { class: 'hint' }, name, keyCount > 1 ? ` and ${formatPlural(keyCount - 1, 'more key')}` : null);
}

/**
 * Creates a change that opens to its diff. With `only`, that key alone is shown, without its name.
 * @type {(change: RecordedChange, only?: KeyDiff) => HTMLDetailsElement}
 */
export function createRecorded(change, only) {
  const { id, time, message, file } = change;
  const summary = element(
    'summary',
    {},
    createTime(time),
    ' ',
    createAuthor(change),
    ' ',
    element('span', { class: 'hint' }, element('a', { href: `#changes?id=${id}` }, `change ${id}`), `, ${describeAction(change)} `, file && element('bdi', {}, file)),
    ' ',
    element('span', { class: 'outcome' }, describeOutcome(change)),
    message && element('span', { class: 'message' }, toDisplay(fromText(message))),
  );
  return element('details', { class: 'recorded', 'data-subject': id }, summary, ...createDiff(change, KEYS_MAX, only));
}

/**
 * Creates the diff of the first keys of a change, or of the key `only`, and says what is missing.
 * @type {(change: RecordedChange, keysMax: number, only?: KeyDiff) => (HTMLElement | null)[]}
 */
export function createDiff(change, keysMax, only) {
  /** @type {(value?: ByteString) => string | undefined} */
  const display = (value) => (value === undefined ? value : toDisplay(toBytes(value)));
  const keys = only ? [only] : change.keys.slice(0, keysMax);
  const omitted = only ? 0 : change.keyCount - keys.length;
  const gap = change.isSecret ? 'The values of this change are secret.' : 'Not all values of this change are kept.';

  return [
    ...keys.flatMap(({ key, before, after }) => [
      only ? null : element('p', { class: 'code', title: toEscaped(toBytes(key)) }, nameKey(key)),
      change.hasValues ? showDifference(display(before), display(after)) : null,
    ]),
    change.hasValues && !change.isPartial ? null : createHint(gap),
    omitted > 0 ? createHint(`${formatPlural(omitted, 'more key')}: etcdctl history --show ${change.id}`) : null,
  ];
}

/** The recorded changes of the key in a panel. */
export class RecordedChanges {
  #api;
  /** @type {Bytes} */
  #key = '';
  /** @type {Map<number, HTMLElement>} The rows by the id of their change. */
  #rows = new Map();
  #pages = 1;
  #resets = 0;
  #requestedAt = 0;
  #isOutdated = false;
  #isReading = false;

  /** @param {'v2' | 'v3'} api */
  constructor(api) {
    this.#api = api;
    this.#part('older').addEventListener('click', () => {
      this.#pages += 1;
      this.load();
    });
  }

  /**
   * Empties the list for another key, or for none.
   * @param {Bytes} key
   */
  reset(key) {
    [this.#key, this.#rows, this.#pages] = [key, new Map(), 1];
    this.#resets += 1;
    this.#part('list').replaceChildren();
    this.#part('section').hidden = true;
    this.#part('older').hidden = true;
  }

  /** Reads the list again, after any request that is under way, until the member sends or refuses it. */
  async load() {
    this.#isOutdated = true;
    this.#requestedAt = performance.now();
    if (this.#isReading) return;
    this.#isReading = true;
    while (this.#isOutdated && this.#key) {
      this.#isOutdated = false;
      const resets = this.#resets;
      let pause = PAUSE;
      try {
        const page = await this.#read();
        if (resets === this.#resets) {
          if (page) this.#draw(page);
          else this.#part('section').hidden = true;

          // An outcome changes no key, so no event announces it.
          const mayBeNew = performance.now() - this.#requestedAt < INTAKE_TIME;
          if (page?.changes.some(({ outcome }, index) => (outcome ? outcome.kind === 'in-progress' : index === 0 && mayBeNew))) {
            this.#isOutdated = true;
            pause = RETRY_PAUSE;
          }
        }
      } catch (error) {
        if (resets === this.#resets) {
          this.#note(`The changes cannot be read: ${messageOf(error)}`);
          if (!isRefusal(error)) [this.#isOutdated, pause] = [true, RETRY_PAUSE];
        }
      }
      await new Promise((resolve) => { setTimeout(resolve, pause); });
    }
    this.#isReading = false;
  }

  async #read() {
    // A query takes text, and includes the keys below it.
    const names = this.#key.split('/');
    while (toText(names.join('/')) === null) names.pop();
    const query = { api: this.#api, key: toText(names.join('/')) || '/', limit: String(PAGE) };
    let page = await readRecorded(query);
    for (let count = 1; page?.more && count < this.#pages; count += 1) {
      const older = await readRecorded({ ...query, before: String(page.changes.at(-1)?.id) });
      page = older && { ...older, changes: [...page.changes, ...older.changes] };
    }
    return page;
  }

  /** @param {HistoryPage} page */
  #draw({ changes, more, tracked, trackedKeys = [], watched = [], excluded = [] }) {
    const [list, known] = [this.#part('list'), this.#rows];
    this.#rows = new Map();
    for (const change of changes) {
      const own = change.keys.find(({ key }) => toBytes(key) === this.#key);
      if (!own) continue;
      const open = this.#rows.size === 0;
      const row = known.get(change.id) ?? element('li', {}, Object.assign(createRecorded(change, own), { open }));
      setText(/** @type {HTMLElement} */ (row.querySelector('.outcome')), describeOutcome(change));
      this.#rows.set(change.id, row);
    }
    // Rows that stay are not moved, which would take the focus from them.
    known.forEach((row, id) => this.#rows.has(id) || row.remove());
    [...this.#rows.values()].forEach((row, index) => row === list.children[index] || list.insertBefore(row, list.children[index] ?? null));
    this.#part('older').hidden = !more;
    const isTracked = tracked.some(({ api, prefix }) => api === this.#api && this.#key.startsWith(`${fromText(prefix)}/`))
      || trackedKeys.some(({ api, key }) => api === this.#api && this.#key === fromText(key))
      || (watched.length > 0 && excluded.length === 0);
    if (this.#rows.size > 0 || more) this.#note(null);
    else if (isTracked) this.#note('No change of this key is recorded.');
    else this.#note('None. Time and caller are recorded for the keys that state hooks watch, and below the prefixes of "etcdctl apply" and "etcdctl history --track".');
  }

  /** @param {string | null} text */
  #note(text) {
    showMessage(this.#part('note'), text);
    this.#part('section').hidden = false;
  }

  /** @param {string} name */
  #part(name) {
    return /** @type {HTMLElement} */ (byId(`${this.#api}-recorded-${name}`));
  }
}
