// @ts-check
// The list of changes. Each outcome and each host's stage is shown as the cluster has recorded it.

import { element, formatCount, formatPlural } from '../dom.js';
import { describeOutcome } from '../outcome.js';
import { createAuthor, createTime, describeAction } from '../recorded.js';
import { fromText, toDisplay } from '../v3/bytes.js';
import { read } from './api.js';
import { createCells, createHead, createLines, createMark, toHash } from './elements.js';
import { labelHost } from './names.js';
import { nameSteps } from './steps.js';

/**
 * @typedef {{host: string, hook: string, key: string, stage: string, reason?: string}} HookResult
 * @typedef {import('../recorded.js').RecordedChange & {hooks?: HookResult[]}} Change It lacks `hooks` if they could not be read.
 * @typedef {{changes: Change[], more: boolean}} ChangeList
 */

const COLUMNS = ['Change', 'Time', 'Author', 'Message', 'Outcome', 'Progress'];

/** The number of changes on a page. */
const PAGE = 20;

/** The number of a change's hooks that are shown without a click. */
const HOOKS_MAX = 6;

/** @type {Record<string, import('./api.js').Level>} The marks of outcomes and stages. Any other gets a neutral one. */
const MARKS = {
  succeeded: 'ok', applied: 'ok', failed: 'problem', unable: 'problem', 'rolling-back': 'problem', halted: 'warning', silent: 'warning',
};

/** The stages that are listed first, so that they stay in sight in a large fleet. */
const PROMINENT = ['failed', 'unable', 'rolling-back', 'changing', 'observing', 'silent'];

/**
 * Reads the latest changes, or those before an ID. The hooks of a finished change are taken from `known`.
 * @type {(before: string | undefined, known: Change[]) => Promise<ChangeList>}
 */
export async function readChanges(before, known) {
  const query = new URLSearchParams({ limit: String(PAGE) });
  if (before) query.set('before', before);

  // Name each keyspace, which leaves out the records of administration.
  /** @type {ChangeList[]} */
  const pages = await Promise.all(['v2', 'v3'].map((api) => read(`/v2/history?api=${api}&${query}`)));
  const all = pages.flatMap((page) => page.changes).sort((first, second) => second.id - first.id);

  const changes = await Promise.all(all.slice(0, PAGE).map(async (change) => ({ ...change, hooks: await readHooks(change, known) })));
  return { changes, more: all.length > PAGE || pages.some((page) => page.more) };
}

/** @type {(change: Change, known: Change[]) => Promise<HookResult[] | undefined>} */
async function readHooks({ id, outcome }, known) {
  if (!outcome) return [];

  const earlier = known.find((change) => change.id === id);
  const wasFinal = earlier?.outcome && earlier.outcome.kind !== 'in-progress';
  if (wasFinal && earlier.hooks) return earlier.hooks;

  // After a failure, the change is still listed, and the next poll tries again.
  const request = { method: 'POST', body: JSON.stringify({ change: id }), isOptional: true };
  return read('/v2/rollouts/progress', request).then((progress) => progress.hooks, () => undefined);
}

/**
 * Creates the table of the changes that contain the lower-case text `wanted`.
 * @type {(list: ChangeList, place: import('./elements.js').Place, wanted: string) => {nodes: HTMLElement[], summary: string}}
 */
export function createChanges({ changes, more }, { before }, wanted) {
  const rows = changes.map(createRow).filter((row) => row.textContent?.toLowerCase().includes(wanted));

  const nodes = [];
  if (before) nodes.push(element('p', { class: 'empty' }, element('a', { href: '#changes' }, 'Latest changes')));
  if (rows.length > 0) nodes.push(element('table', {}, createHead(COLUMNS), element('tbody', {}, ...rows)));
  if (more) {
    const href = toHash({ list: 'changes', before: String(changes.at(-1)?.id) });
    nodes.push(element('p', { class: 'empty' }, element('a', { href, rel: 'next' }, 'Older changes')));
  }
  return { nodes, summary: formatPlural(rows.length, 'change') };
}

/** @type {(change: Change) => HTMLElement} */
function createRow(change) {
  const { id, time, message, outcome } = change;
  const cells = [
    createTime(time),
    createAuthor(change),
    message && element('span', { class: 'message' }, toDisplay(fromText(message))),
    outcome && createMark(MARKS[outcome.kind] ?? 'unknown', describeOutcome(change)),
    createProgress(change),
  ];

  return element(
    'tr',
    { 'data-change': id },
    element('th', { scope: 'row' }, element('strong', {}, id), ' ', element('bdi', { class: 'hint' }, describeAction(change))),
    ...createCells(COLUMNS, cells),
  );
}

/** @type {(change: Change) => HTMLElement | null} */
function createProgress({ id, hooks }) {
  if (!hooks) return element('span', { class: 'hint' }, 'The progress cannot be read.');

  /** @param {HookResult} result */
  const rank = ({ stage }) => (PROMINENT.includes(stage) ? 0 : 1);
  const lines = [...hooks].sort((first, second) => rank(first) - rank(second)).map(createHook);
  if (lines.length <= HOOKS_MAX) return createLines(lines);

  const rest = lines.splice(HOOKS_MAX);
  const summary = element('summary', {}, `${formatCount(rest.length)} more`);
  return element('div', {}, createLines(lines), element('details', { 'data-subject': id }, summary, createLines(rest)));
}

/** @type {(result: HookResult) => HTMLElement} */
function createHook({ host, hook, key, stage, reason }) {
  const cause = reason ? ` (${nameSteps(reason, hook, key)})` : '';
  return createMark(MARKS[stage] ?? 'unknown', element('strong', {}, labelHost(host)), ` ${hook}: ${stage.replace('-', ' ')}${cause}`);
}
