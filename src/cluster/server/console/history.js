// The history of a key: its events that the member still keeps.

import { HISTORY_CLEARED, isRemoval, watch } from './api.js';
import { describeAction } from './changes.js';
import {
  byId, element, formatCount, formatPlural, setText,
} from './dom.js';
import { showDifference } from './value.js';

/** The longest list. */
const SHOWN_MAX = 100;

/** Past events are sent at once; after this time without one, in milliseconds, there are no more. */
const SILENCE = 700;

/** How much of a value an entry shows. */
const PREVIEW_MAX = 120;

export class History {
  #loading = null;
  /** Changes that arrived while the past events were read. */
  #waiting = [];
  #last = 0;
  #count = 0;
  /** The oldest index of the member's history; null until the history was read. */
  #first = null;
  #writtenTtl = 0;

  /** The TTL with which the key was last written; 0 if it had none, or if the member no longer keeps that event. */
  get writtenTtl() {
    return this.#writtenTtl;
  }

  /** Show the events of `key`, whose latest change is that with `latestIndex`, if known. */
  async load(key, latestIndex = Infinity) {
    this.#loading?.abort();
    const loading = new AbortController();
    this.#loading = loading;
    this.#waiting = [];
    this.#last = 0;
    this.#count = 0;
    this.#writtenTtl = 0;
    this.#first = null;
    byId('history').replaceChildren();
    setText(byId('history-note'), 'Reading the history.');
    let timer;
    const expectMore = () => {
      clearTimeout(timer);
      timer = setTimeout(() => loading.abort(), SILENCE);
    };
    const read = (since) => watch(key, {
      since,
      signal: loading.signal,
      opened: expectMore,
      receive: (events) => {
        this.#add(events);
        if (events.at(-1).node.modifiedIndex >= latestIndex) loading.abort();
        else expectMore();
      },
    });
    let first = 1;
    try {
      await read(first).catch((error) => {
        if (error.code !== HISTORY_CLEARED) throw error;
        // The cause ends with the first index that is kept and the requested one: "[1204/1]".
        first = Number(/\[(\d+)\//.exec(error.detail)?.[1]);
        return read(first);
      });
    } catch (error) {
      if (error.name !== 'AbortError') {
        setText(byId('history-note'), `The history cannot be read: ${error.message}`);
        if (this.#loading === loading) this.#loading = null;
        return;
      }
    } finally {
      clearTimeout(timer);
    }
    if (this.#loading !== loading) return;
    this.#loading = null;
    this.#first = first;
    this.add(this.#waiting);
  }

  /** Add new events. */
  add(events) {
    if (this.#loading) this.#waiting.push(...events);
    else this.#add(events);
    if (this.#first !== null) this.#describe(this.#first);
  }

  /** Show events, the latest first. */
  #add(events) {
    const list = byId('history');
    const later = events.filter(({ node }) => node.modifiedIndex > this.#last);
    if (later.length === 0) return;
    this.#last = later.at(-1).node.modifiedIndex;
    this.#count += later.length;

    const written = later.findLast((event) => !isRemoval(event));
    if (written) this.#writtenTtl = written.node.ttl ?? 0;

    list.prepend(...later.slice(-SHOWN_MAX).reverse().map(createEventEntry));
    while (list.children.length > SHOWN_MAX) list.lastChild.remove();
  }

  #describe(first) {
    const since = first > 1 ? ` since index ${formatCount(first)}` : '';
    if (this.#count > SHOWN_MAX) {
      setText(byId('history-note'), `The last ${SHOWN_MAX} of ${formatPlural(this.#count, 'event')}${since}.`);
    } else if (this.#count > 0) setText(byId('history-note'), `${formatPlural(this.#count, 'event')}${since}.`);
    else setText(byId('history-note'), `The member keeps no event of this key${since}.`);
  }
}

function createEventEntry(event) {
  const { action, node, prevNode } = event;
  const value = isRemoval(event) ? '' : node.value ?? '';
  const describe = () => showDifference(prevNode?.value, isRemoval(event) ? undefined : node.value);
  return createEntry(node.modifiedIndex, describeAction(action), isRemoval(event), value.slice(0, PREVIEW_MAX), describe);
}

/** Create an entry of a history; `describe` returns its content when it is first opened. */
export function createEntry(index, action, removes, preview, describe) {
  const summary = element(
    'summary',
    {},
    element('span', { class: 'number' }, String(index)),
    element('span', { class: removes ? 'action removal' : 'action' }, action),
    element('span', { class: 'preview' }, preview),
  );
  const details = element('details', {}, summary);
  details.addEventListener('toggle', () => details.append(describe()), { once: true });
  return element('li', {}, details);
}
