// @ts-check
// The view of the v3 keyspace: connects its list, its panel and its watch.

import { CHANGES_MAX, createChange } from '../changes.js';
import { element, showMessage } from '../dom.js';
import { isDenied, messageOf } from './api.js';
import { fromEscaped, toEscaped } from './bytes.js';
import { createKey } from './edit.js';
import { input, part } from './elements.js';
import { isFound } from './keys.js';
import { Listing } from './listing.js';
import { follow } from './live.js';
import { Panel } from './panel.js';
import { describe, fromHash, fromRange, toHash, toRange } from './place.js';

/**
 * @typedef {import('./place.js').Place} Place
 * @typedef {{edit: boolean, mayRead: {key: string, rangeEnd: string}[]}} Status
 */

/** The shortest time between two reads of the page, in milliseconds. */
const REFRESH_MIN = 300;

/** The interval of reading leases, which have no watch, and of retrying after an error, in seconds. */
const POLL_INTERVAL = 3;

/**
 * Returns a place without its open key or lease.
 * @type {(place: Place) => Place}
 */
const listOf = (place) => ({ ...place, key: '', lease: 0n });

export class V3View {
  /** @type {Place | null} Null while the view is hidden. */
  #place = null;
  /** @type {Status | null} */
  #status = null;
  /** @type {AbortController | null} */
  #watch = null;
  #listing = new Listing(() => this.#refreshNow());
  #panel = new Panel({ changed: () => this.#refreshNow(), closed: () => this.#closePanel() });
  #isRefreshing = false;
  #isStale = false;
  #endPause = () => {};
  #ticks = 0;
  #actions;

  shortcuts = {
    '/': () => input('prefix').focus(),
    n: () => this.#create(),
    e: () => this.#panel.edit(),
    Delete: () => this.#panel.delete(),
    Escape: () => this.#closePanel(),
  };

  /** @param {{connection: (state: string) => void, denied: (reason: string) => void}} actions */
  constructor(actions) {
    this.#actions = actions;
    part('create').addEventListener('click', () => this.#create());
    let typing = 0;
    for (const field of ['prefix', 'search']) {
      input(field).addEventListener('input', () => {
        clearTimeout(typing);
        typing = setTimeout(() => this.#goToFilter(), 200);
      });
    }
    // A browser has few connections for all its pages, so a hidden one gives up its watch.
    document.addEventListener('visibilitychange', () => this.#restart());
  }

  /**
   * Shows the place that a URL names.
   * @param {string} hash
   */
  show(hash) {
    const previous = this.#place;
    /** @type {Place} */
    let place = { list: 'keys' };
    try {
      place = fromHash(hash);
    } catch {
      window.location.replace(toHash(place));
    }
    this.#place = place;
    part('main').hidden = false;
    part('main').dataset.list = place.list;
    for (const list of ['keys', 'leases']) part(`show-${list}`).setAttribute('aria-current', String(list === place.list));
    for (const [field, text] of [['prefix', toEscaped(place.prefix ?? '')], ['search', place.search ?? '']]) {
      part(field).hidden = place.list !== 'keys';
      if (document.activeElement !== input(field)) input(field).value = text;
    }
    showMessage(part('range'), place.from ? describe(place) : null);
    if (!place.key && !place.lease) delete document.body.dataset.key;
    if (!previous || previous.key !== place.key || previous.lease !== place.lease) this.#panel.reset(place);
    if (!previous || toHash(listOf(previous)) !== toHash(listOf(place))) {
      this.#stopWatch();
      this.#listing.reset(place);
    }
    this.#listing.select(place);
    this.#refreshNow();
  }

  /** Hides the view, and ends its requests. */
  hide() {
    if (!this.#place) return;
    this.#place = null;
    this.#stopWatch();
    this.#panel.reset({ list: 'keys' });
    part('main').hidden = true;
    delete document.body.dataset.key;
  }

  /** Drops all that was read before a login. */
  forget() {
    this.hide();
    part('changes').replaceChildren();
  }

  /**
   * Applies the state of the API and the rights of the user.
   * @param {Status} status
   */
  update(status) {
    const hasChanged = JSON.stringify(status) !== JSON.stringify(this.#status);
    this.#status = status;
    part('create').hidden = !status.edit;
    this.#panel.canEdit = status.edit;
    if (hasChanged) this.#restart();
  }

  /** Counts the remaining times down; called once a second. */
  tick() {
    if (!this.#place) return;
    this.#listing.tick();
    this.#panel.tick();
    this.#ticks += 1;
    const needsPolling = !this.#watch || this.#place.key || this.#place.lease;
    if (needsPolling && this.#ticks % POLL_INTERVAL === 0) this.#refresh();
  }

  #stopWatch() {
    this.#watch?.abort();
    this.#watch = null;
  }

  #restart() {
    this.#stopWatch();
    this.#refresh();
  }

  #refreshNow() {
    this.#refresh();
    this.#endPause();
  }

  /** Reads the list and the panel again. Calls that arrive meanwhile lead to one more read. */
  async #refresh() {
    this.#isStale = true;
    if (this.#isRefreshing) return;
    this.#isRefreshing = true;
    while (this.#isStale && this.#place && this.#status && !document.hidden) {
      this.#isStale = false;
      const [place, started] = [this.#place, performance.now()];
      await this.#load(place, this.#status);
      // Folders and searches of a large keyspace are costly, so its changes must not keep the member busy with them.
      const pause = Math.max(REFRESH_MIN, 2 * (performance.now() - started));
      await new Promise((resume) => {
        this.#endPause = () => resume(null);
        if (place === this.#place) setTimeout(resume, pause);
        else resume(null);
      });
    }
    this.#isRefreshing = false;
  }

  /** @type {(place: Place, status: Status) => Promise<void>} */
  async #load(place, status) {
    const [list, panel] = await Promise.allSettled([this.#listing.load(), this.#panel.load()]);
    if (place !== this.#place) return;
    if (panel.status === 'rejected' && isDenied(panel.reason)) this.#panel.reset(place);
    if (list.status === 'rejected') {
      this.#stopWatch();
      this.#actions.connection(isDenied(list.reason) ? 'denied' : 'interrupted');
      if (isDenied(list.reason)) this.#listing.reset(place);
      const isRange = place.list === 'keys' && (place.prefix || place.from);
      this.#explain(list.reason, isRange ? describe(place) : `the list of ${place.list}`, place, status);
      return;
    }
    if (panel.status === 'fulfilled') showMessage(part('notice'), null);
    else this.#explain(panel.reason, place.key ? toEscaped(place.key) : 'this lease', place, status);
    if (place.list === 'leases') this.#actions.connection('live');
    else if (!this.#watch && !document.hidden) this.#startWatch(place, list.value);
  }

  /** @type {(place: Place, revision: bigint) => void} */
  #startWatch(place, revision) {
    this.#watch = new AbortController();
    follow(toRange(place), revision, this.#watch.signal, {
      receive: (all) => {
        const changes = all.filter(({ key }) => isFound(place, key));
        if (changes.length === 0) return;
        addChanges(changes, listOf(place));
        this.#refresh();
      },
      show: (state) => (state === 'denied' ? this.#restart() : this.#actions.connection(state)),
      restart: () => this.#restart(),
    });
  }

  /**
   * Shows why something cannot be read, with links to the ranges that the user may read.
   * @type {(error: unknown, what: string, place: Place, status: Status) => void}
   */
  #explain(error, what, place, status) {
    if (!isDenied(error)) {
      showMessage(part('notice'), `Cannot read ${what}: ${messageOf(error)}`);
      return;
    }
    const readable = status.mayRead.map(({ key, rangeEnd }) => fromRange({ from: atob(key), to: atob(rangeEnd) }));
    if (readable.length === 1 && toHash(place) === '#v3/keys') window.location.replace(toHash(readable[0]));
    const links = readable.flatMap((one, index) => (
      [index > 0 ? ', ' : ' You may read ', element('a', { href: toHash(one) }, describe(one))]));
    part('notice').replaceChildren(`You have no access to ${what}.`, ...links);
    part('notice').hidden = false;
    if (readable.length === 0) this.#actions.denied('The v3 keys need a user who may read them.');
  }

  #goToFilter() {
    if (!this.#place) return;
    try {
      const [prefix, { from, to, key }] = [fromEscaped(input('prefix').value), this.#place];
      window.location.replace(toHash({ list: 'keys', ...(prefix ? { prefix } : { from, to }), search: input('search').value, key }));
    } catch (error) {
      showMessage(part('notice'), messageOf(error));
    }
  }

  async #create() {
    const place = this.#place;
    const key = place && this.#status?.edit && await createKey(place.prefix || place.from || '');
    if (place && key) window.location.hash = toHash({ ...listOf(place), key });
  }

  #closePanel() {
    if (this.#place) window.location.hash = toHash(listOf(this.#place));
    part('rows').focus();
  }
}

/**
 * Adds changes to the list of the latest ones.
 * @type {(changes: import('./api.js').Change[], place: Place) => void}
 */
function addChanges(changes, place) {
  const list = part('changes');
  list.prepend(...changes.slice(-CHANGES_MAX).reverse().map(({ isDeletion, key, revision }) => {
    const link = { href: toHash({ ...place, key }), title: toEscaped(key) };
    return createChange(revision, isDeletion ? 'delete' : 'put', isDeletion, link, toEscaped(key));
  }));
  while (list.children.length > CHANGES_MAX) list.lastChild?.remove();
}
