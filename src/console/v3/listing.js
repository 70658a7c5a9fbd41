// @ts-check
// One page of keys or of leases.

import { formatCount, formatPlural, formatSeconds, setText } from '../dom.js';
import { createRow, remaining } from '../listing.js';
import { Rows } from '../rows.js';
import { listLeases, readLease, readRange } from './api.js';
import { toDisplay, toEscaped } from './bytes.js';
import { part, typed } from './elements.js';
import { formatLease, toHash, toRange } from './place.js';

/**
 * @typedef {import('./place.js').Place} Place
 * @typedef {{key: string, href: string, cells: () => string[]}} Item
 * @typedef {{items: Item[], rest: number, revision: bigint}} Page `rest` counts from its first item to the end of the list.
 */

/** The rows of a page. Each lease costs a request. */
const KEYS_MAX = 100;
const LEASES_MAX = 25;

/** The length of the start of a value that a row shows. */
const PREVIEW_MAX = 200;

const COLUMNS = { keys: ['Key', 'Value', 'Lease', 'Modified'], leases: ['Lease', 'Keys', 'Expires in', 'Granted'] };

export class Listing {
  /** @type {Place} */
  #place = { list: 'keys' };
  /** @type {Item[]} */
  #items = [];
  /** @type {string[]} The last item of each earlier page. */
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
    part('next').addEventListener('click', () => this.#turn([...this.#passed, this.#items.at(-1)?.key ?? ''], turned));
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
    this.#show([], 0);
    setText(part('count'), '');
  }

  /** Reads the current page; returns the revision of its keys. */
  async load() {
    this.#requests += 1;
    const request = this.#requests;
    const read = this.#place.list === 'keys' ? readKeys : readLeases;
    const { items, rest, revision } = await read(this.#place, this.#passed.at(-1));
    if (request === this.#requests) this.#show(items, rest);
    return revision;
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

  /** @type {(items: Item[], rest: number) => void} */
  #show(items, rest) {
    this.#items = items;
    this.#rows.show(items);
    const [isFirst, following] = [this.#passed.length === 0, rest - items.length];
    const shown = formatPlural(items.length, this.#place.list === 'keys' ? 'key' : 'lease');
    const page = `Page ${this.#passed.length + 1}: ${shown}${following > 0 ? `, ${formatCount(following)} more` : ''}`;
    part('pages').hidden = isFirst && following <= 0;
    setText(part('count'), part('pages').hidden ? shown : page);
    typed('previous', HTMLButtonElement).disabled = isFirst;
    typed('next', HTMLButtonElement).disabled = following <= 0;
  }
}

/** @type {(place: Place, after?: string) => Promise<Page>} */
async function readKeys(place, after) {
  const { from, to } = toRange(place);
  const { keys, count, revision } = await readRange({ from: after === undefined ? from : `${after}\0`, to }, KEYS_MAX);
  const items = keys.map(({ key, value, lease, modified }) => {
    // A character that the cut splits must not make the text look binary.
    const start = value.length > PREVIEW_MAX ? value.slice(0, PREVIEW_MAX).replace(/[\xc0-\xff][\x80-\xbf]*$/, '') : value;
    const cells = [toEscaped(key), toDisplay(start).replaceAll('\n', ' '), formatLease(lease), String(modified)];
    return { key, href: toHash({ ...place, key, lease: 0n }), cells: () => cells };
  });
  return { items, rest: count, revision };
}

/** @type {(place: Place, after?: string) => Promise<Page>} */
async function readLeases(_, after) {
  const ids = (await listLeases()).filter((id) => after === undefined || id > BigInt(after));
  const leases = await Promise.all(ids.slice(0, LEASES_MAX).map((id) => readLease(id, true)));
  const items = leases.filter((lease) => lease !== null).map((lease) => {
    const keys = lease.keys?.slice(0, 10).map((key) => toEscaped(key)).join(', ') ?? '(no access)';
    return {
      key: String(lease.id),
      href: toHash({ list: 'leases', lease: lease.id }),
      cells: () => [formatLease(lease.id), keys, remaining(lease), formatSeconds(Number(lease.granted))],
    };
  });
  return { items, rest: ids.length - (leases.length - items.length), revision: 0n };
}

/** @type {(row: HTMLElement, item: Item) => void} */
function drawRow(row, item) {
  const link = row.querySelector('a');
  const cells = item.cells();
  link?.setAttribute('href', item.href);
  link?.setAttribute('title', cells[0]);
  cells.forEach((text, index) => setText(index === 0 ? link : row.children[index], text));
}
