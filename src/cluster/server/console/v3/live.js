// @ts-check
// The watch on the listed keys, resumed whenever it ends.

import { isDenied, watch } from './api.js';

/** The delay before a watch is opened again, in milliseconds: the first, and the longest. */
const DELAY_MIN = 250;
const DELAY_MAX = 4000;

/**
 * Follows the changes of a range after `revision`, until `signal` aborts.
 * @param {import('./api.js').Range} range
 * @param {bigint} revision
 * @param {AbortSignal} signal
 * @param {object} actions
 * @param {(changes: import('./api.js').Change[]) => void} actions.receive
 * @param {(state: 'live' | 'interrupted' | 'denied') => void} actions.show
 * @param {() => void} actions.restart Called instead of resuming when changes were compacted.
 */
export async function follow(range, revision, signal, actions) {
  let since = revision + 1n;
  let delay = DELAY_MIN;
  const opened = () => {
    delay = DELAY_MIN;
    actions.show('live');
  };
  const receive = (/** @type {import('./api.js').Change[]} */ changes) => {
    since = (changes.at(-1)?.revision ?? since - 1n) + 1n;
    actions.receive(changes);
  };
  while (!signal.aborted) {
    const end = await watch(range, { since, signal, opened, receive }).catch((error) => ({ error }));
    if (signal.aborted) return;
    actions.show('error' in end && isDenied(end.error) ? 'denied' : 'interrupted');
    await new Promise((resume) => { setTimeout(resume, delay); });
    delay = Math.min(DELAY_MAX, delay * 2);
    if ('isCompacted' in end && end.isCompacted && !signal.aborted) {
      actions.restart();
      return;
    }
  }
}
