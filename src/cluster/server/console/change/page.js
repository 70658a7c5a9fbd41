// @ts-check
// The page of one change, as in "#changes?id=7".

import { element, formatPlural } from '../dom.js';
import { createLines, createMark } from '../hosts/elements.js';
import { createAuthor, createDiff, createTime } from '../recorded.js';
import { fromText, toDisplay } from '../v3/bytes.js';
import { createEvents, summarizeEvents } from './events.js';
import { createFailures, createHooks } from './hooks.js';
import { createChangeLink, createOutcome, createProgress, linkChanges } from './progress.js';
import { createCurrentValues } from './values.js';

/**
 * @typedef {import('../recorded.js').RecordedChange} RecordedChange
 * @typedef {import('../hosts/elements.js').Content} Content
 */

/** The number of keys whose diff is shown. */
const KEYS_MAX = 100;

/** @type {WeakMap<object, HTMLElement>} The diff of each list of keys, which is too costly to compute at each poll. */
const diffs = new WeakMap();

/** @type {(name: string, title: string, ...content: Content[]) => HTMLElement} */
const createSection = (name, title, ...content) => element('section', { 'data-part': name }, element('h2', {}, title), ...content);

/** @type {(details: import('./api.js').ChangeDetails, place: import('../hosts/elements.js').Place) => {nodes: HTMLElement[], summary: string}} */
export function createChangePage(details, place) {
  const { change, progress } = details;
  const back = element('a', { href: '#changes', class: 'back' }, 'All changes');
  if (!change) {
    const text = 'The history has no such change of keys that you may read.';
    return { nodes: [element('article', { class: 'change' }, element('header', {}, back, element('p', {}, text)))], summary: '' };
  }

  const successor = change.outcome?.by;

  // Each part keeps its position, so that a new one does not reset the scrolling and the folds of those after it.
  const parts = [
    element('header', {}, back, ...createHeading(change), successor ? explainReplacement(change) : createProgress(progress)),
    createFailures(details, change),
    details.values.length > 0 ? createSection('values', 'In the cluster now', createCurrentValues(change, details.values)) : null,
    progress.hooks.length > 0 && !successor ? createSection('hosts', 'Hosts', ...createHooks(details, place)) : null,
    change.events ? createSection('events', 'Event hooks', ...createEvents(change.events, place)) : null,
    progress.lacksReports ? element('p', { class: 'hint' }, 'The member lacks the reports of some hosts, so hooks may be missing.') : null,
    createLeftovers(progress),
    createSection('diff', change.api === 'v3' ? 'v3 keys' : 'Keys', copyDiff(change)),
  ];
  const page = element('article', { class: 'change', 'data-change': change.id }, ...parts.map((part) => part ?? element('div', { hidden: true })));
  return { nodes: [page], summary: formatPlural(change.keyCount, 'changed key') };
}

/** @type {(change: RecordedChange) => Content[]} */
function createHeading(change) {
  const { id, time, action, message, file, undoes, events = [] } = change;
  const outcomes = [createOutcome(change), summarizeEvents(events)].filter(Boolean);
  if (outcomes.length === 0) {
    outcomes.push(createMark('unknown', 'no outcome: no state hook watches these keys, or the change is too old'));
  }

  /** @type {[string, Content | undefined][]} */
  const facts = [
    ['Time', createTime(time)],
    ['Author', createAuthor(change)],
    ['Action', undoes ? element('span', {}, 'undo of ', createChangeLink(undoes, `change ${undoes}`)) : action],
    ['File', file && element('bdi', {}, file)],
  ];

  return [
    element('h1', {}, `Change ${id}`),
    message ? element('p', { class: 'message' }, toDisplay(fromText(message))) : null,
    element('dl', { class: 'facts' }, ...facts.filter(([, fact]) => fact).map(([name, fact]) => (
      element('div', {}, element('dt', {}, name), element('dd', {}, fact))))),
    element('p', { class: 'outcome', role: 'status' }, ...outcomes),
  ];
}

/** @type {(change: RecordedChange) => HTMLElement} */
function explainReplacement({ outcome }) {
  const attempt = outcome?.result === 'never-passed' ? ' A host tried them, and they did not pass there.' : '';
  return element('p', {}, ...linkChanges(`Its values were replaced by change ${outcome?.by} before all hosts had applied them.${attempt}`));
}

/** @type {(progress: import('./api.js').Progress) => HTMLElement | null} */
function createLeftovers({ leftovers = [], lacksLeftovers }) {
  if (leftovers.length === 0) return null;

  const lines = leftovers.map(({ path, original, hosts }) => createMark(
    'warning',
    element('code', { class: 'code' }, path),
    ` on ${hosts.join(', ')}`,
    original && `; the original is saved as ${original}`,
  ));
  const gap = lacksLeftovers ? element('p', { class: 'hint' }, 'A host may have more.') : null;
  return createSection('leftovers', 'Paths that the undo has left behind', createLines(lines), gap);
}

/**
 * Returns a copy of the diff, because patching the page takes the nodes that it is given apart.
 * @type {(change: RecordedChange) => Node}
 */
function copyDiff(change) {
  const diff = diffs.get(change.keys) ?? element('div', {}, ...createDiff(change, KEYS_MAX));
  diffs.set(change.keys, diff);
  return diff.cloneNode(true);
}
