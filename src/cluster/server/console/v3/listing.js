// @ts-check
// One page of keys or of leases.

import { formatCount, formatPlural, formatSeconds, setText } from '../dom.js';
import { createRow, fitColumn, remaining } from '../listing.js';
import { Rows } from '../rows.js';
import { MASK, isSecret, readSecretMarks } from '../secrets.js';
import { listLeases, readLease } from './api.js';
import { toEscaped, toPreview } from './bytes.js';
import { part, typed } from './elements.js';
import { readPage } from './keys.js';
import { formatLease, toHash } from './place.js';

/**
 * @typedef {import('./place.js').Place} Place
 * @typedef {{key: string, href: string, cells: () => string[], isFolder?: boolean, read?: import('./api.js').KeyValue}} Item
 * @typedef {{items: Item[], next: string, following: number, revision: bigint}} Page
 *   `next` is the start of the next page, and `following` counts the keys or leases from there on.
 */

/** The leases of a page. Each costs a request. */
const LEASES_MAX = 25;

/** @type {Page} */
const EMPTY = { items: [], next: '', following: 0, revision: 0n };

const COLUMNS = { keys: ['Key', 'Value', 'Lease', 'Modified'], leases: ['Lease', 'Keys', 'Expires in', 'Granted'] };

export class Listing {
  /** @type {Place} */
  #place = { list: 'keys' };
  #page = EMPTY;
  /** @type {string[]} The start of each page after the first, up to this one. */
  #passed = [];
  #requests = 0;
  #rows = new Rows(part('rows'), {
    create: createRow,
    draw: drawRow,
    open: (/** @type {Item} */ item) => { window.location.hash = item.href; },
    leave: () => {
      window.location.hash = toHash({ list: 'keys', prefix: this.#place.prefix?.replace(/[^/]*\/?$/, '') });
    },
  });

  /** @param {() => void} turned Called when another page is to be loaded. */
  constructor(turned) {
    part('previous').addEventListener('click', () => this.#turn(this.#passed.slice(0, -1), turned));
    part('next').addEventListener('click', () => this.#turn([...this.#passed, this.#page.next], turned));
  }

  /**
   * Empties the list, and returns to the first page of a place.
   * @param {Place} place
   */
  reset(place) {
    this.#place = place;
    this.#passed = [];
    this.#requests += 1;
    COLUMNS[place.list].forEach((title, index) => setText(part('columns').children[index], title));
    this.#show(EMPTY);
    setText(part('count'), '');
  }

  /** Reads the current page; returns the revision of its keys. */
  async load() {
    this.#requests += 1;
    const request = this.#requests;
    const read = this.#place.list === 'keys' ? readKeys : readLeases;
    const page = await read(this.#place, this.#passed.at(-1), this.#page.items);
    if (request === this.#requests) this.#show(page);
    return page.revision;
  }

  /**
   * Selects the row of a key or a lease.
   * @param {Place} place
   */
  select({ list, key, lease }) {
    const selected = list === 'keys' ? key : lease && String(lease);
    if (selected) this.#rows.select(selected);
  }

  /** Draws the remaining times again. */
  tick() {
    this.#rows.redraw();
  }

  /** @type {(passed: string[], turned: () => void) => void} */
  #turn(passed, turned) {
    this.#passed = passed;
    typed('next', HTMLButtonElement).disabled = true;
    this.#rows.select(null);
    turned();
  }

  /** @param {Page} page */
  #show(page) {
    this.#page = page;
    const [{ items, following }, { list, search }] = [page, this.#place];
    this.#rows.show(items);
    const [isFirst, folders] = [this.#passed.length === 0, items.filter(({ isFolder }) => isFolder).length];
    const others = formatPlural(items.length - folders, list === 'keys' ? 'key' : 'lease');
    const shown = `${folders > 0 ? `${formatPlural(folders, 'folder')}, ` : ''}${others}${search ? ' found' : ''}`;
    const more = following > 0 ? `, ${formatCount(following)} more${search ? ' to search' : ''}` : '';
    part('pages').hidden = isFirst && following <= 0;
    setText(part('count'), part('pages').hidden ? shown : `Page ${this.#passed.length + 1}: ${shown}${more}`);
    typed('previous', HTMLButtonElement).disabled = isFirst;
    typed('next', HTMLButtonElement).disabled = following <= 0;
  }
}

/** @type {(place: Place, start: string | undefined, shown: Item[]) => Promise<Page>} */
async function readKeys(place, start, shown) {
  const { rows, ...page } = await readPage(place, start, shown.flatMap(({ read }) => read ?? []));
  await readSecretMarks();
  const items = rows.map(({ first, folder, count }) => {
    if (count > 1) {
      const cells = [toEscaped(folder), formatPlural(count, 'key'), '', ''];
      return { key: folder, href: toHash({ list: 'keys', prefix: folder }), cells: () => cells, isFolder: true };
    }
    const { key, value, lease, modified } = first;
    const cells = () => [toEscaped(key), isSecret('v3', key, value) ? MASK : toPreview(value), formatLease(lease), String(modified)];
    return { key, href: toHash({ ...place, key, lease: 0n }), cells, read: first };
  });
  return { ...page, items };
}

/** @type {(place: Place, start: string | undefined) => Promise<Page>} */
async function readLeases(_, start) {
  const ids = (await listLeases()).filter((id) => start === undefined || id >= BigInt(start));
  const leases = await Promise.all(ids.slice(0, LEASES_MAX).map((id) => readLease(id, true)));
  const items = leases.filter((lease) => lease !== null).map((lease) => {
    const keys = lease.keys?.slice(0, 10).map((key) => toEscaped(key)).join(', ') ?? '(no access)';
    return {
      key: String(lease.id),
      href: toHash({ list: 'leases', lease: lease.id }),
      cells: () => [formatLease(lease.id), keys, remaining(lease), formatSeconds(Number(lease.granted))],
    };
  });
  return { items, next: String(ids[LEASES_MAX] ?? ''), following: ids.length - leases.length, revision: 0n };
}

/** @type {(row: HTMLElement, item: Item) => void} */
function drawRow(row, item) {
  const link = row.querySelector('a');
  const cells = item.cells();
  link?.setAttribute('href', item.href);
  link?.setAttribute('title', cells[0]);
  cells.forEach((text, index) => setText(index === 0 ? link : row.children[index], text));
  row.classList.toggle('folder', Boolean(item.isFolder));
  fitColumn(row.children[2], '--lease-length');
  fitColumn(row.children[3], '--modified-length');
}
