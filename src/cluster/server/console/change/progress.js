// @ts-check
// The outcome and the progress of a change, as both the list and its page show them.

import { element, formatCount, formatPlural } from '../dom.js';
import { createMark, toHash } from '../hosts/elements.js';
import { describeOutcome, nameResult } from '../outcome.js';

/**
 * @typedef {import('./api.js').HookResult} HookResult
 * @typedef {Map<string, {stage: string, count: number}>} HostCounts The number of hosts, by the word for their state.
 * @typedef {import('../hosts/api.js').Level | 'unknown'} MarkLevel
 */

/** @type {Record<string, MarkLevel>} The marks of outcomes and stages. Any other gets a neutral one. */
const MARKS = {
  succeeded: 'ok', applied: 'ok', failed: 'problem', unable: 'problem', 'rolling-back': 'problem', silent: 'warning',
};

/** The stages, the most urgent first. A stage of a later release precedes them all. */
const BY_URGENCY = [
  'failed', 'unable', 'rolling-back', 'changing', 'observing', 'silent', 'halted', 'waiting', 'unfinished',
  'drained', 'unchecked', 'applied', 'removed',
];

/** @type {(name: string) => MarkLevel} */
export const toLevel = (name) => MARKS[name] ?? 'unknown';

/** @type {(hooks: HookResult[]) => HookResult[]} */
export const sortByUrgency = (hooks) => [...hooks].sort((first, second) => BY_URGENCY.indexOf(first.stage) - BY_URGENCY.indexOf(second.stage));

/** @type {(id: number | string, ...content: (Node | string)[]) => HTMLElement} */
export const createChangeLink = (id, ...content) => element('a', { href: toHash({ list: 'changes', id: String(id) }) }, ...content);

/**
 * Turns each mention of a change in a text into a link to its page.
 * @type {(text: string) => (HTMLElement | string)[]}
 */
export function linkChanges(text) {
  const parts = text.split(/\b(change \d+)\b/);
  return parts.map((part, index) => (index % 2 === 1 ? createChangeLink(part.replace('change ', ''), part) : part));
}

/** @type {(change: import('../recorded.js').RecordedChange) => HTMLElement | null} */
export const createOutcome = (change) => (change.outcome ? createMark(toLevel(change.outcome.kind), ...linkChanges(describeOutcome(change))) : null);

/**
 * Creates a bar with a section for each stage, above the same figures as text.
 * @type {(progress: import('./api.js').Progress) => HTMLElement | null}
 */
export function createProgress({ hooks, error }) {
  if (error) return element('p', { class: 'error' }, `The progress cannot be read: ${error}`);
  if (hooks.every(({ stage }) => stage === 'superseded')) return null;

  const counts = countHosts(hooks);
  const total = [...counts.values()].reduce((sum, { count }) => sum + count, 0);
  const applied = counts.get('applied')?.count ?? 0;
  const others = [...counts].filter(([word]) => word !== 'applied').map(([word, { count }]) => `${formatCount(count)} ${word}`);
  const figures = [`applied on ${formatCount(applied)} of ${formatPlural(total, 'host')}`, ...others];
  const text = figures.join(', ');

  return element(
    'div',
    { class: 'progress', role: 'progressbar', 'aria-label': 'Hosts', 'aria-valuemax': total, 'aria-valuenow': applied, 'aria-valuetext': text },
    createBar(counts, total),
    element('p', { class: 'hint' }, ...figures.flatMap((figure, index) => [index > 0 ? ', ' : null, element('span', {}, figure)])),
  );
}

/**
 * Counts the hosts in each state, beginning with `applied`. A host is in the most urgent state of its hooks.
 * @type {(hooks: HookResult[]) => HostCounts}
 */
function countHosts(hooks) {
  const counts = new Map([['applied', { stage: 'applied', count: 0 }]]);
  const counted = new Set();
  for (const result of sortByUrgency(hooks)) {
    if (counted.has(result.host)) continue;
    counted.add(result.host);

    const word = nameResult(result);
    counts.set(word, { stage: result.stage, count: (counts.get(word)?.count ?? 0) + 1 });
  }
  return counts;
}

/**
 * Draws the bar as SVG, because the content security policy forbids widths in `style` attributes.
 * @type {(counts: HostCounts, total: number) => Element}
 */
function createBar(counts, total) {
  const bar = createShape('svg', { viewBox: `0 0 ${total} 1`, preserveAspectRatio: 'none' });
  let x = 0;
  for (const { stage, count: width } of counts.values()) {
    bar.append(createShape('rect', { x, width, height: 1, 'data-stage': stage, 'data-level': toLevel(stage) }));
    x += width;
  }
  return bar;
}

/** @type {(tag: string, attributes: Record<string, string | number>) => Element} */
function createShape(tag, attributes) {
  const shape = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const [name, value] of Object.entries(attributes)) shape.setAttribute(name, String(value));
  return shape;
}
