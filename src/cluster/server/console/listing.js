// The keys of a directory, or those below it that match a search.

import { KEY_NOT_FOUND, isRemoval, read } from './api.js';
import {
  byId, element, formatPlural, formatSeconds, setText,
} from './dom.js';
import {
  isBelow, isHidden, join, listAbove, nameOf, parentOf, relativeTo, toHash,
} from './paths.js';
import { Rows } from './rows.js';
import { MASK, isSecret, readSecretMarks } from './secrets.js';

/** How much of a value a row shows. */
const PREVIEW_MAX = 200;

/** How long a changed row is marked, in milliseconds. */
const MARKED = 1500;

/** The middle of the page. */
export class Listing {
  #rows;
  #directory = null;
  #nodes = new Map();
  /** The nodes of the directory and of those above it, whose TTLs end its keys too. */
  #enclosing = new Map();
  /** Whether the nodes are those of the directory, and whether that exists. */
  #isRead = false;
  #exists = false;
  #index = 0;
  #showsTtl = false;
  #recursive = false;
  #search = '';
  #loading = null;
  #waiting = [];

  constructor() {
    this.#rows = new Rows(byId('rows'), {
      create: createRow,
      draw: (row, node) => this.#draw(row, node),
      open: (node) => { window.location.hash = toHash(node.key, node.dir); },
      leave: () => { window.location.hash = toHash(parentOf(this.#directory), true); },
    });
  }

  /** The directory that is shown. */
  get directory() {
    return this.#directory;
  }

  /** The index of the tree when the directory was read; null if it has not been read. */
  get index() {
    return this.#isRead ? this.#index : null;
  }

  /** Whether the directory is known to exist. */
  get exists() {
    return this.#exists;
  }

  /** Whether the rows may have changed by `index` without an event, as hidden keys and renewed TTLs do. */
  isBehind(index) {
    if (!this.#isRead || this.#loading || this.#index >= index) return false;
    return this.#showsTtl || byId('hidden').checked || isHidden(this.#directory);
  }

  /** Whether a key is among those that a search has found. */
  hasFound(key) {
    return this.#recursive && this.#nodes.has(key);
  }

  /** Return the node whose TTL ends `node` first: a directory above it, or else `node` itself. */
  findFirstToExpire(node) {
    let first = node;
    for (const key of listAbove(node.key)) {
      const directory = this.#nodes.get(key) ?? this.#enclosing.get(key);
      if (directory?.deadline < (first.deadline ?? Infinity)) first = directory;
    }
    return first;
  }

  /** Show a directory, with the key `selected`; null keeps the selection. */
  async show(directory, selected) {
    const previous = this.#directory;
    if (directory !== previous) {
      this.#search = '';
      byId('search').value = '';
      this.#directory = directory;
      this.forget();
    }
    if (!this.#isRead) await this.#load();

    // Back in the directory above, the one that was left is selected.
    if (selected) this.#rows.select(selected);
    else if (directory !== previous) this.#rows.select(previous);
  }

  /** Empty the list, until the directory is read again. */
  forget() {
    this.#loading?.abort();
    this.#nodes.clear();
    this.#enclosing.clear();
    [this.#isRead, this.#exists] = [false, false];
    this.#update();
  }

  /** Read the directory again; returns the index of the tree. */
  async reload() {
    await this.#load();
    return this.#index;
  }

  /** Show only keys whose path or value contains `text`, also those in directories below. */
  async search(text) {
    const wasRecursive = this.#recursive;
    this.#search = text.toLowerCase();
    if ((text !== '') !== wasRecursive) await this.#load();
    else this.#update();
  }

  /** Apply changes of the tree. */
  apply(events) {
    if (this.#loading) {
      this.#waiting.push(...events);
      return;
    }
    if (!this.#isRead) return;

    const marked = performance.now() + MARKED;
    let changed = false;
    for (const event of events.filter(({ node }) => node.modifiedIndex > this.#index)) {
      changed = this.#applyOne(event, marked) || changed;
    }
    if (!changed) return;
    this.#update();
    setTimeout(() => this.#rows.redraw(), MARKED + 50);
  }

  /** Draw the remaining times again. */
  tick() {
    this.#rows.redraw();
  }

  async #load() {
    const directory = this.#directory;
    this.#loading?.abort();
    const loading = new AbortController();
    this.#loading = loading;
    const recursive = this.#search !== '';
    const options = { recursive, hidden: byId('hidden').checked, signal: loading.signal };
    try {
      // With the trailing slash, the right to read `/dir/*` is enough.
      const { node, index } = await read(join(directory, ''), options).catch((error) => {
        if (error.code === KEY_NOT_FOUND) return { node: null, index: error.index };
        if (error.status === 401 && !loading.signal.aborted) this.forget();
        throw error;
      });
      if (node && !node.dir) throw new Error(`${directory} is not a directory.`);
      const above = await readAbove(directory, loading.signal);
      await readSecretMarks();
      loading.signal.throwIfAborted();
      [this.#isRead, this.#exists] = [true, node !== null];
      this.#index = index;
      this.#recursive = recursive;
      this.#enclosing = new Map(above.map((found) => [found.key, found]));
      if (node) this.#enclosing.set(directory, node);

      const keepMark = (found) => ({ ...found, marked: this.#nodes.get(found.key)?.marked });
      this.#nodes = new Map(flatten(node?.nodes ?? []).map((found) => [found.key, keepMark(found)]));
    } finally {
      if (this.#loading === loading) this.#loading = null;
    }
    this.#update();
    this.apply(this.#waiting.splice(0));
  }

  #applyOne(event, marked) {
    const { node } = event;
    if (!isBelow(node.key, this.#directory)) {
      if (this.#directory !== node.key && !isBelow(this.#directory, node.key)) return false;

      // The directory itself, or one above it, was removed, replaced or given another TTL.
      const gone = isRemoval(event);
      if (gone) this.#nodes.clear();
      this.#enclosing.set(node.key, node);
      this.#exists = !gone && (this.#exists || (node.key === this.#directory && Boolean(node.dir)));
      return true;
    }
    if (isRemoval(event)) {
      if (event.prevNode?.dir || node.dir) {
        [...this.#nodes.keys()].filter((key) => isBelow(key, node.key)).forEach((key) => this.#nodes.delete(key));
      }
      return this.#nodes.delete(node.key);
    }
    this.#exists = true;

    // Directories between the one shown and the key may be new.
    let changed = false;
    for (let above = parentOf(node.key); above !== this.#directory; above = parentOf(above)) {
      if (!this.#nodes.has(above) && (this.#recursive || parentOf(above) === this.#directory)) {
        const { modifiedIndex, createdIndex } = node;
        this.#nodes.set(above, { key: above, dir: true, modifiedIndex, createdIndex, marked });
        changed = true;
      }
    }
    if (!this.#recursive && parentOf(node.key) !== this.#directory) return changed;
    this.#nodes.set(node.key, { ...node, marked });
    return true;
  }

  #update() {
    const nodes = [...this.#nodes.values()].filter((node) => this.#matches(node));
    nodes.sort((one, other) => (one.key < other.key ? -1 : 1));
    this.#rows.show(nodes);
    this.#showsTtl = [...this.#enclosing.values(), ...nodes].some((node) => node.deadline !== undefined);

    const keys = nodes.filter((node) => !node.dir).length;
    const directories = nodes.length - keys;
    const parts = [];
    if (directories > 0) parts.push(formatPlural(directories, 'directory', 'directories'));
    if (keys > 0 || directories === 0) parts.push(formatPlural(keys, 'key'));
    let count = parts.join(', ') + (this.#search ? ' found' : '');
    if (!this.#exists) count = this.#isRead ? 'This directory does not exist.' : '';
    setText(byId('count'), count);
  }

  #matches(node) {
    if (!this.#search) return true;
    const path = this.#search.startsWith('/') ? node.key : relativeTo(node.key, this.#directory);
    return path.toLowerCase().includes(this.#search) || toShownValue(node).toLowerCase().includes(this.#search);
  }

  #draw(row, node) {
    const [name, value, ttl, modified] = row.children;
    const link = name.firstChild;
    const path = this.#recursive ? relativeTo(node.key, this.#directory) : nameOf(node.key);
    const shown = node.dir ? `${path}/` : path;
    if (link.textContent !== shown) {
      link.textContent = shown;
      link.title = node.key;
    }
    link.href = toHash(node.key, node.dir);
    row.classList.toggle('directory', Boolean(node.dir));
    row.classList.toggle('changed', (node.marked ?? 0) > performance.now());
    setText(value, toShownValue(node).slice(0, PREVIEW_MAX));
    setText(ttl, remaining(this.findFirstToExpire(node)));
    setText(modified, String(node.modifiedIndex ?? ''));
    fitColumn(modified, '--modified-length');
  }
}

/** Widen the column of a cell to its text; `property` is the length from which the style takes the width. */
export function fitColumn(cell, property) {
  const { style } = cell.closest('.tree');
  if (cell.textContent.length > Number(style.getPropertyValue(property))) style.setProperty(property, cell.textContent.length);
}

/** The time until a node expires, as text; empty if it does not. */
export function remaining(node) {
  if (node.deadline === undefined) return '';
  return formatSeconds(Math.max(0, Math.ceil((node.deadline - performance.now()) / 1000)));
}

/** Read the nodes of the directories above `directory`, as far as they exist and the user may read them. */
async function readAbove(directory, signal) {
  const results = await Promise.allSettled(listAbove(directory).map((key) => read(join(key, ''), { signal, isOptional: true })));
  return results.flatMap(({ value }) => value?.node ?? []);
}

function toShownValue({ key, value }) {
  if (value === undefined) return '';
  return isSecret('v2', key, value) ? MASK : value;
}

function flatten(nodes) {
  return nodes.flatMap(({ nodes: below, ...node }) => [node, ...flatten(below ?? [])]);
}

/** An empty row with four cells. */
export function createRow() {
  const cell = (name, ...children) => element('span', { class: name, role: 'gridcell' }, ...children);
  const link = element('a', { tabindex: '-1' });
  return element(
    'div',
    { class: 'row', click: (event) => event.target !== link && link.click() },
    cell('name', link),
    cell('preview'),
    cell('number ttl'),
    cell('number modified'),
  );
}
