// The stream of all changes of the tree, resumed whenever it ends.

import { HISTORY_CLEARED, watch } from './api.js';
import { readSecretMarks } from './secrets.js';

/** How long events are collected before the page shows them, in milliseconds. */
const COLLECTED = 100;

/** The pause before the stream is opened again after a failure, in milliseconds: the first, and the longest. */
const PAUSE_MIN = 250;
const PAUSE_MAX = 4000;

/** The status of a request that needs other credentials. */
const UNAUTHORIZED = 401;

/** How long after the page was hidden its stream is closed: a browser has few connections for all its pages. */
const HIDDEN_MAX = 20_000;

const pause = (time) => new Promise((resume) => { setTimeout(resume, time); });

export class LiveChanges {
  #next = 0;
  #actions;
  #collected = [];
  #connection = null;
  #isPaused = false;
  #isSuspended = false;
  /** Whether the user may watch the whole tree; otherwise the stream is that of the directory shown. */
  #isWhole = true;

  /**
   * `actions.receive(events)` is called for changes, `actions.show(state)` when the stream is 'live', 'interrupted'
   * or 'denied', and `actions.restart()` when events were lost: it reads the page's contents again and returns their
   * index. `actions.directory()` is the directory that is shown.
   */
  constructor(actions) {
    this.#actions = actions;
    let timer;
    document.addEventListener('visibilitychange', () => {
      clearTimeout(timer);
      if (document.hidden) {
        timer = setTimeout(() => {
          this.#isPaused = true;
          this.#connection?.abort();
        }, HIDDEN_MAX);
      } else this.#isPaused = false;
    });
    // A page in the back/forward cache runs no timer, and would keep its connection.
    window.addEventListener('pagehide', () => this.#connection?.abort());
  }

  /** Follow the changes after `index`; never returns. */
  async follow(index) {
    this.#next = index + 1;
    let wait = PAUSE_MIN;
    for (;;) {
      if (this.#isSuspended || (!this.#isPaused && await this.#connect())) wait = PAUSE_MIN;
      else wait = Math.min(PAUSE_MAX, wait * 2);
      await pause(this.#isPaused ? PAUSE_MIN : wait);
    }
  }

  /** Open the stream again, with the credentials as they are now. */
  reconnect() {
    this.#isWhole = true;
    this.#connection?.abort();
  }

  /** Continue after `index`, if the tree has gone back to it. */
  rewind(index) {
    this.#next = index + 1;
    this.#connection?.abort();
  }

  /** Close the stream while the other keyspace is shown, or open it again. */
  suspend(isSuspended) {
    this.#isSuspended = isSuspended;
    if (isSuspended) this.#connection?.abort();
  }

  /** Another directory is shown. */
  move() {
    if (!this.#isWhole) this.#connection?.abort();
  }

  /** One connection; returns whether it was established. */
  async #connect() {
    let established = false;
    let state = 'interrupted';
    this.#connection = new AbortController();
    try {
      await watch(this.#isWhole ? '/' : this.#actions.directory(), {
        since: this.#next,
        recursive: true,
        signal: this.#connection.signal,
        opened: () => {
          established = true;
          this.#actions.show('live');
        },
        receive: (events) => this.#receive(events),
      });
    } catch (error) {
      if (error.status === UNAUTHORIZED && this.#isWhole) {
        this.#isWhole = false;
        return this.#connect();
      }
      if (error.status === UNAUTHORIZED) state = 'denied';
      if (error.code === HISTORY_CLEARED) {
        const index = await this.#actions.restart().catch(() => null);
        if (index !== null) this.#next = index + 1;
      }
    }
    if (!this.#isPaused && !this.#isSuspended) this.#actions.show(state);
    return established;
  }

  #receive(events) {
    this.#next = events.at(-1).node.modifiedIndex + 1;
    if (this.#collected.length === 0) setTimeout(() => this.#deliver(), COLLECTED);
    this.#collected.push(...events);
  }

  async #deliver() {
    // Events that arrive during the request may be newer than its response, so they wait for the next one.
    const count = this.#collected.length;
    await readSecretMarks();

    const events = this.#collected.splice(0, count);
    if (this.#collected.length > 0) setTimeout(() => this.#deliver(), COLLECTED);
    this.#actions.receive(events);
  }
}
