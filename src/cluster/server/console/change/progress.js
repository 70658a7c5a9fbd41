// @ts-check
// The outcome and the progress of a change, as both the list and its page show them.

import { element, formatCount, formatPlural } from '../dom.js';
import { createMark, toHash } from '../hosts/elements.js';
import { describeOutcome } from '../outcome.js';

/**
 * @typedef {import('./api.js').HookResult} HookResult
 * @typedef {import('../hosts/api.js').Level | 'unknown'} MarkLevel
 */

/** @type {Record<string, MarkLevel>} The marks of outcomes and stages. Any other gets a neutral one. */
const MARKS = {
  succeeded: 'ok', applied: 'ok', failed: 'problem', unable: 'problem', 'rolling-back': 'problem', halted: 'warning', silent: 'warning',
};

/** The stages, the most urgent first. A stage of a later release precedes them all. */
const BY_URGENCY = [
  'failed', 'unable', 'rolling-back', 'changing', 'observing', 'silent', 'halted', 'waiting', 'unfinished',
  'drained', 'unchecked', 'applied', 'removed',
];

/** @type {(name: string) => MarkLevel} */
export const toLevel = (name) => MARKS[name] ?? 'unknown';

/** @param {string} name */
export const toWords = (name) => name.replaceAll('-', ' ');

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
  if (hooks.length === 0) return null;

  const counts = countHosts(hooks);
  const total = [...counts.values()].reduce((sum, count) => sum + count);
  const applied = counts.get('applied') ?? 0;
  const others = [...counts].filter(([stage]) => stage !== 'applied').map(([stage, count]) => `${formatCount(count)} ${toWords(stage)}`);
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
 * Counts the hosts at each stage, beginning with `applied`. A host is at the most urgent stage of its hooks.
 * @type {(hooks: HookResult[]) => Map<string, number>}
 */
function countHosts(hooks) {
  const counts = new Map([['applied', 0]]);
  const counted = new Set();
  for (const { host, stage } of sortByUrgency(hooks)) {
    if (!counted.has(host)) counts.set(stage, (counts.get(stage) ?? 0) + 1);
    counted.add(host);
  }
  return counts;
}

/**
 * Draws the bar as SVG, because the content security policy forbids widths in `style` attributes.
 * @type {(counts: Map<string, number>, total: number) => Element}
 */
function createBar(counts, total) {
  const bar = createShape('svg', { viewBox: `0 0 ${total} 1`, preserveAspectRatio: 'none' });
  let x = 0;
  for (const [stage, width] of counts) {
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
