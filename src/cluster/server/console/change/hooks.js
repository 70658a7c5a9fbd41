// @ts-check
// The hooks on the page of a change: the step of each one, and the output of those that have failed.

import { element, formatCount, formatSeconds } from '../dom.js';
import { createLines, createMark, createTable } from '../hosts/elements.js';
import { OUTPUT_WITHHELD, createLog } from '../hosts/log.js';
import { labelHost } from '../hosts/names.js';
import { adviseOnHalt } from '../hosts/rollouts.js';
import { nameSteps, prefixStep } from '../hosts/steps.js';
import { describeWait } from '../hosts/waits.js';
import { nameResult } from '../outcome.js';
import { formatTime } from '../recorded.js';
import { isSameHook } from './api.js';
import { sortByUrgency, toLevel } from './progress.js';

/**
 * @typedef {import('./api.js').ChangeDetails} ChangeDetails
 * @typedef {import('./api.js').HookResult} HookResult
 * @typedef {import('../hosts/elements.js').Content} Content
 */

const COLUMNS = ['Host', 'Hook', 'State', 'Step'];

/** The number of hooks that are shown without a click. */
const ROWS_MAX = 12;

/** @type {Record<string, string>} The steps whose names in the API do not explain themselves. */
const STEP_NAMES = {
  template: 'templates',
  withdrawal: 'leaving the balancers',
  health: 'health check',
  hold: 'staying healthy',
  return: 'returning to the balancers',
  contact: 'checking the contact with the cluster',
};

/** @type {(text: string) => HTMLElement} */
const createHint = (text) => element('p', { class: 'hint' }, text);

/** @type {(rollouts: ChangeDetails['rollouts'], result: HookResult) => import('../hosts/api.js').Rollout | undefined} */
const findRollout = (rollouts, result) => rollouts.find((rollout) => isSameHook({ ...rollout, host: result.host }, result));

/**
 * Creates the table of the hooks. In a large fleet, it begins with the urgent ones and folds the rest.
 * @type {(details: ChangeDetails, place: import('../hosts/elements.js').Place) => HTMLElement[]}
 */
export function createHooks(details, place) {
  const { hooks } = details.progress;
  const byHost = [...hooks].sort((first, second) => first.host.localeCompare(second.host, 'en', { numeric: true }));
  const rows = (hooks.length > ROWS_MAX ? sortByUrgency(byHost) : byHost).map((result) => ({
    host: result.host,
    label: labelHost(result.host),
    level: toLevel(result.stage),
    cells: [result.hook, describeStage(result), createLines(describeStep(result, details))],
  }));

  const rest = rows.splice(ROWS_MAX);
  /** @param {typeof rows} shown */
  const tabulate = (shown) => createTable({ columns: COLUMNS, groups: [{ rows: shown }], summary: '' }, place);
  if (rest.length === 0) return [tabulate(rows)];

  const summary = element('summary', {}, `${formatCount(rest.length)} more`);
  return [tabulate(rows), element('details', { 'data-subject': place.id }, summary, tabulate(rest))];
}

/** @param {HookResult} result */
function describeStage(result) {
  return result.changed === false ? `${nameResult(result)} (no file changed)` : nameResult(result);
}

/**
 * Says what a hook is running, what it waits for, or why it has stopped.
 * @type {(result: HookResult, details: ChangeDetails) => Content[]}
 */
function describeStep(result, { activities, rollouts, failed }) {
  const { host, key, hook, stage } = result;
  const failure = failed.find((entry) => entry.result === result)?.failure;
  const reason = failure ? prefixStep(failure.step, failure.reason) : result.reason;
  /** @type {Content[]} */
  const lines = reason ? [reason] : [];

  // A hook that waits for this change may be at work on an earlier one.
  if (['changing', 'observing', 'rolling-back'].includes(stage)) {
    const activity = activities.find((candidate) => isSameHook(candidate, result));
    const running = activity?.steps.find(({ isRunning }) => isRunning);
    if (running) lines.push(`${STEP_NAMES[running.step] ?? running.step}, for ${formatSeconds(running.elapsedMs / 1000)}`);
    // This needs no fold, because the member sends it only for a site's service without secrets.
    if (activity?.output) lines.push(element('bdi', { class: 'code hint output' }, activity.output));
  } else if (stage === 'waiting') {
    const registration = findRollout(rollouts, result)?.hosts.find(({ name }) => name === host);
    const wait = registration ? describeWait(registration, new Map()) : [];
    lines.push(...wait.filter((line) => line && line !== reason));
  }
  return lines.map((line) => (typeof line === 'string' ? nameSteps(line, hook, key) : line));
}

/**
 * Creates a box for each failed hook, with the output of its step.
 * @type {(details: ChangeDetails, change: import('../recorded.js').RecordedChange) => HTMLElement | null}
 */
export function createFailures({ failed, rollouts }, change) {
  if (failed.length === 0) return null;

  const items = failed.map((entry) => {
    const { result: { host, key, hook, reason }, failure } = entry;
    const cause = failure
      ? ` at ${formatTime(failure.time * 1000)}, in the step ${prefixStep(failure.step, failure.reason)}`
      : `: ${reason ?? 'the reason is unknown'}`;

    const halt = findRollout(rollouts, entry.result)?.halt;
    const isHalting = halt?.host === host && halt.suspects?.some(({ id }) => id === change.id);
    return element(
      'li',
      { 'data-level': 'problem' },
      createMark('problem', element('strong', {}, `${hook} on ${labelHost(host)}`), nameSteps(` failed${cause}`, hook, key)),
      createOutput(entry),
      ...(halt && isHalting ? adviseOnHalt(halt) : []),
    );
  });
  return element('ul', { class: 'findings', 'aria-label': 'Failures' }, ...items);
}

/** @type {(entry: import('./api.js').FailedHook) => HTMLElement} */
function createOutput({ failure, error }) {
  if (error) return createHint(`The output cannot be read: ${error}`);
  if (!failure) return createHint('The host reports no output for this change. It keeps only that of its last failure.');
  if (failure.isOutputWithheld) return createHint(OUTPUT_WITHHELD);
  if (!failure.output) return createHint('The step has printed nothing.');
  return createLog(failure.output);
}
