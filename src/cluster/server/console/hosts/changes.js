// @ts-check
// The list of changes. Each outcome is shown as the cluster has recorded it, and each row opens the page of its change.

import { readProgress } from '../change/api.js';
import { createChangeLink, createOutcome, createProgress, sortByUrgency, toLevel } from '../change/progress.js';
import { element, formatPlural } from '../dom.js';
import { nameResult } from '../outcome.js';
import { createAuthor, createKeyNames, createTime, describeAction, nameKey, toBytes } from '../recorded.js';
import { fromText, toDisplay, toEscaped } from '../v3/bytes.js';
import { read } from './api.js';
import { createCells, createHead, createLines, createMark, toHash } from './elements.js';
import { labelHost } from './names.js';
import { adviseOnHalt, findHaltOf } from './rollouts.js';
import { nameSteps } from './steps.js';

/**
 * @typedef {import('../change/api.js').Progress} Progress
 * @typedef {import('../recorded.js').RecordedChange & {progress: Progress, halt?: import('./api.js').Halt}} Change
 * @typedef {{changes: Change[], more: boolean}} ChangeList
 */

const COLUMNS = ['Change', 'Time', 'Author', 'Message', 'Outcome', 'Progress'];

/** The number of changes on a page. */
const PAGE = 20;

/** The number of hooks that a row names. The page of the change has all. */
const HOOKS_MAX = 3;

/** The stages whose hooks a row names. The bar counts the others. */
const PROMINENT = ['failed', 'unable', 'rolling-back', 'changing', 'observing', 'silent'];

/**
 * Reads the latest changes, or those before an ID. The progress of a finished change is taken from `known`.
 * @type {(before: string | undefined, known: Change[]) => Promise<ChangeList>}
 */
export async function readChanges(before, known) {
  const query = new URLSearchParams({ limit: String(PAGE) });
  if (before) query.set('before', before);

  // Name each keyspace, which leaves out the records of administration.
  /** @type {ChangeList[]} */
  const pages = await Promise.all(['v2', 'v3'].map((api) => read(`/v2/history?api=${api}&${query}`)));
  const all = pages.flatMap((page) => page.changes).sort((first, second) => second.id - first.id);

  // An outcome is final, so only the rollouts can tell whether a failure still halts one.
  const mayHalt = all.some(({ outcome, undoneBy }) => outcome?.kind === 'failed' && !undoneBy);
  const overview = mayHalt ? await read('/v2/rollouts', { isOptional: true }).catch(() => null) : null;

  const changes = await Promise.all(all.slice(0, PAGE).map(async (change) => ({
    ...change,
    progress: await updateProgress(change, known),
    halt: change.outcome?.kind === 'failed' ? findHaltOf(overview?.rollouts ?? [], change.id) : undefined,
  })));
  return { changes, more: all.length > PAGE || pages.some((page) => page.more) };
}

/** @type {(change: Change, known: Change[]) => Promise<Progress>} */
async function updateProgress(change, known) {
  const earlier = known.find(({ id }) => id === change.id);
  const wasFinal = earlier?.outcome && earlier.outcome.kind !== 'in-progress';
  return wasFinal && !earlier.progress.error ? earlier.progress : readProgress(change);
}

/**
 * Creates the table of the changes that contain the lower-case text `wanted`.
 * @type {(list: ChangeList, place: import('./elements.js').Place, wanted: string) => {nodes: HTMLElement[], summary: string}}
 */
export function createChanges({ changes, more }, { before }, wanted) {
  const rows = changes.flatMap((change) => {
    // A row names at most one key, and none beside a message.
    const row = createRow(change);
    const texts = [row.textContent, ...change.keys.flatMap(({ key }) => [nameKey(key), toEscaped(toBytes(key))])];
    return texts.some((text) => text?.toLowerCase().includes(wanted)) ? [row] : [];
  });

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
  const { id, time, message, progress, halt } = change;
  const prominent = sortByUrgency(progress.hooks).filter(({ stage }) => PROMINENT.includes(stage));
  const bar = createProgress(progress);
  const cells = [
    createTime(time),
    createAuthor(change),
    message ? element('span', { class: 'message' }, toDisplay(fromText(message))) : createKeyNames(change),
    halt ? element('div', {}, createOutcome(change), createHalt(halt)) : createOutcome(change),
    bar && element('div', {}, bar, createLines(prominent.slice(0, HOOKS_MAX).map(createHook))),
  ];

  return element(
    'tr',
    { 'data-change': id },
    element('th', { scope: 'row' }, createChangeLink(id, String(id)), ' ', element('bdi', { class: 'hint' }, describeAction(change))),
    ...createCells(COLUMNS, cells),
  );
}

/** @type {(halt: import('./api.js').Halt) => HTMLElement} */
const createHalt = (halt) => element('div', { class: 'halt' }, element('strong', {}, 'The rollout is still halted.'), ...adviseOnHalt(halt));

/** @type {(result: import('../change/api.js').HookResult) => HTMLElement} */
function createHook(result) {
  const { host, hook, key, stage, reason } = result;
  const cause = reason ? ` (${nameSteps(reason, hook, key)})` : '';
  return createMark(toLevel(stage), element('strong', {}, labelHost(host)), ` ${hook}: ${nameResult(result)}${cause}`);
}
