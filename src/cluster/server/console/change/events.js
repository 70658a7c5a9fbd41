// @ts-check
// The results of the event hooks on the page of a change. The cluster records them while a client waits for them.

import { element, formatCount, formatPlural } from '../dom.js';
import { createMark, createTable } from '../hosts/elements.js';
import { labelHost } from '../hosts/names.js';
import { toLevel } from './progress.js';

/** @typedef {{host: string, hook: string, result: 'succeeded' | 'failed' | 'no-result', failure?: string}} EventStatus */

const COLUMNS = ['Host', 'Hook', 'State'];

/** The words of `etcdctl history --show`, the most urgent first. */
const WORDS = { failed: 'failed', 'no-result': 'no result during the wait', succeeded: 'exit 0' };

/**
 * Creates a summary of the most urgent result, or null if no result is recorded.
 * @type {(events: EventStatus[]) => HTMLElement | null}
 */
export function summarizeEvents(events) {
  if (events.length === 0) return null;

  const [{ result }] = sortByResult(events);
  const count = countHosts(events.filter((status) => status.result === result));
  const verb = result === 'no-result' ? 'had no result' : result;
  return createMark(toLevel(result), `the command ${verb} on ${formatCount(count)} of ${formatPlural(countHosts(events), 'host')}`);
}

/** @type {(events: EventStatus[], place: import('../hosts/elements.js').Place) => HTMLElement[]} */
export function createEvents(events, place) {
  const rows = sortByResult(events).map(({ host, hook, result, failure }) => ({
    host,
    label: labelHost(host),
    level: toLevel(result),
    cells: [hook, failure ? `${WORDS[result]} (${failure})` : WORDS[result]],
  }));

  return [
    createTable({ columns: COLUMNS, groups: [{ rows }], summary: '' }, place),
    element('p', { class: 'hint' }, 'These are the first results, without later retries. For the output, run "journalctl -u etcd-hooks" on the host.'),
  ];
}

/** @type {(events: EventStatus[]) => EventStatus[]} */
const sortByResult = (events) => Object.keys(WORDS).flatMap((result) => events.filter((status) => status.result === result));

/** @type {(events: EventStatus[]) => number} */
const countHosts = (events) => new Set(events.map(({ host }) => host)).size;
