// @ts-check
// The history of a key, read backwards from its latest change, so that a busy key costs no more than a quiet one.

import { element, formatCount, formatPlural, setText } from '../dom.js';
import { createEntry } from '../history.js';
import { showDifference } from '../value.js';
import { isCompacted, listDeletions, messageOf, readKey } from './api.js';
import { toDisplay, toPreview } from './bytes.js';
import { part } from './elements.js';

/**
 * @typedef {import('./api.js').KeyValue} KeyValue
 * @typedef {import('./bytes.js').Bytes} Bytes
 * @typedef {object} Entry A put or a deletion.
 * @property {bigint} revision
 * @property {KeyValue | null} after Null for a deletion.
 * @property {KeyValue | null | 'compacted'} before Null if the key did not exist.
 * @typedef {'more' | 'complete' | 'compacted'} End The reason why a list has no older entry.
 */

/** The number of entries that are read at once. Each costs a request. */
const PAGE = 20;

export class History {
  /** @type {Bytes} */
  #key = '';
  /** @type {(Entry & {row: HTMLElement})[]} The latest first. */
  #entries = [];
  /** @type {End} */
  #end = 'more';
  /** The revision up to which the entries are complete; 0 while there are none. */
  #revision = 0n;
  /** The revision up to which entries were last requested. */
  #wanted = 0n;
  #length = PAGE;
  #reading = new AbortController();
  #isReading = false;

  /** @param {() => void} extended Called when older entries are to be loaded. */
  constructor(extended) {
    part('history-older').addEventListener('click', () => {
      this.#length += PAGE;
      extended();
    });
  }

  /**
   * Empties the list, and hides it unless there is a key.
   * @param {Bytes} key
   */
  reset(key) {
    this.#reading.abort();
    this.#reading = new AbortController();
    [this.#key, this.#entries, this.#end, this.#revision] = [key, [], 'more', 0n];
    [this.#length, this.#isReading] = [PAGE, false];
    part('history').replaceChildren();
    part('history-section').hidden = !key;
    part('history-older').hidden = true;
    setText(part('history-note'), 'Reading the history.');
  }

  /**
   * Reads the missing entries up to a revision. Calls that arrive meanwhile lead to one more read.
   * @param {bigint} revision
   */
  async load(revision) {
    this.#wanted = revision;
    if (this.#isReading) return;
    this.#isReading = true;
    const { signal } = this.#reading;
    try {
      if (revision > this.#revision) await this.#readNewer(revision, signal);
      if (this.#end === 'more' && this.#entries.length < this.#length) await this.#readOlder(signal);
      this.#draw();
    } catch (error) {
      if (!signal.aborted) setText(part('history-note'), `The history cannot be read: ${messageOf(error)}`);
    }
    if (signal.aborted) return;

    this.#isReading = false;
    if (this.#wanted > revision) this.load(this.#wanted);
  }

  /** @type {(revision: bigint, signal: AbortSignal) => Promise<void>} */
  async #readNewer(revision, signal) {
    const { entries, end } = await readEntries(this.#key, this.#revision, revision, this.#length, signal);
    signal.throwIfAborted();
    // The list has no gaps: the known entries stay only if the new ones reach them.
    if (this.#revision === 0n || end !== 'complete') [this.#entries, this.#end] = [[], end];
    this.#entries.unshift(...entries.map(withRow));
    if (this.#entries.splice(this.#length).length > 0) this.#end = 'more';
    this.#revision = this.#entries.length > 0 ? revision : 0n;
  }

  /** @param {AbortSignal} signal */
  async #readOlder(signal) {
    const last = this.#entries[this.#entries.length - 1].revision - 1n;
    const { entries, end } = await readEntries(this.#key, 0n, last, this.#length - this.#entries.length, signal);
    signal.throwIfAborted();
    this.#entries.push(...entries.map(withRow));
    this.#end = end;
  }

  #draw() {
    // Rows that stay are not moved, which would take the focus from them.
    const [list, rows] = [part('history'), this.#entries.map(({ row }) => row)];
    [...list.children].filter((row) => !rows.some((kept) => kept === row)).forEach((row) => row.remove());
    rows.forEach((row, index) => row === list.children[index] || list.insertBefore(row, list.children[index] ?? null));
    const changes = formatPlural(rows.length, 'change');
    setText(part('history-note'), {
      more: `The last ${changes}.`,
      complete: rows.length > 0 ? `${changes}.` : 'This key has never existed.',
      compacted: rows.length > 0 ? `${changes}. Any earlier ones are compacted.` : 'No change since the last compaction.',
    }[this.#end]);
    part('history-older').hidden = this.#end !== 'more';
  }
}

/**
 * Reads the changes of a key after the revision `known` and up to `last`, the latest first.
 * @type {(key: Bytes, known: bigint, last: bigint, limit: number, signal: AbortSignal) => Promise<{entries: Entry[], end: End}>}
 */
async function readEntries(key, known, last, limit, signal) {
  /** @type {(revision: bigint) => Promise<Entry['before']>} */
  const read = (revision) => readKey(key, revision, signal).catch((error) => (isCompacted(error) ? 'compacted' : Promise.reject(error)));
  /** @type {Entry[]} */
  const entries = [];
  let deletions = null;
  let [at, after] = [last, await read(last)];
  while (after !== 'compacted') {
    let revision = after?.modified;
    if (at <= known || (revision !== undefined && revision <= known)) return { entries, end: 'complete' };
    if (revision === undefined) {
      // No read tells when a key was deleted; only a watch does.
      deletions ??= await listDeletions(key, known + 1n, signal);
      revision = deletions.revisions.filter((deleted) => deleted <= at).at(-1);
      if (revision === undefined) return { entries, end: deletions.isCompacted ? 'compacted' : 'complete' };
    }
    if (entries.length === limit) return { entries, end: 'more' };
    at = revision - 1n;
    const before = await read(at);
    entries.push({ revision, after, before: after?.version === 1n ? null : before });
    after = before;
  }
  return { entries, end: at <= known ? 'complete' : 'compacted' };
}

/** @type {(entry: Entry) => Entry & {row: HTMLElement}} */
function withRow(entry) {
  const { revision, after } = entry;
  const action = after?.version === 1n ? 'create' : 'put';
  const row = createEntry(revision, after ? action : 'delete', !after, toPreview(after?.value ?? ''), () => describe(entry));
  return { ...entry, row };
}

/** @type {(entry: Entry) => HTMLElement} */
function describe({ revision, after, before }) {
  /** @type {(text: string) => HTMLElement} */
  const hint = (text) => element('p', { class: 'hint' }, text);
  const value = after ? toDisplay(after.value) : undefined;
  const change = before === 'compacted'
    ? hint('The value before this change is compacted.')
    : showDifference(before ? toDisplay(before.value) : undefined, value);
  if (!after) return change;
  return element(
    'div',
    {},
    before === null ? null : change,
    hint(`Version ${formatCount(after.version)}, at revision ${formatCount(revision)}:`),
    element('pre', { class: 'value', tabindex: '0' }, value),
  );
}
