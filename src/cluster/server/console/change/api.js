// @ts-check
// Reads all that the page of one change shows.

import { read, readFailures } from '../hosts/api.js';
import { nameState } from '../outcome.js';
import { messageOf } from '../v3/api.js';
import { readCurrentValues } from './values.js';

/**
 * @typedef {import('../recorded.js').RecordedChange} RecordedChange
 * @typedef {import('../hosts/api.js').Failure} Failure
 * @typedef {{host: string, api: string, key: string, hook: string}} HookId
 * @typedef {HookId & {stage: string, phase?: string, reason?: string, changed?: boolean}} HookResult
 * @typedef {{path: string, original: string | null, hosts: string[]}} Leftover
 * @typedef {object} Progress
 * @property {HookResult[]} hooks
 * @property {Leftover[]} [leftovers]
 * @property {boolean} [lacksLeftovers]
 * @property {boolean} [lacksReports]
 * @property {string} [error] The reason why the progress could not be read.
 * @typedef {{step: string, elapsedMs: number, isRunning?: boolean}} Step
 * @typedef {HookId & {steps: Step[], output?: string}} Activity
 * @typedef {object} FailedHook
 * @property {HookResult} result
 * @property {Failure} [failure] The host's report of it, if the host still has that.
 * @property {string} [error] The reason why that report could not be read.
 * @typedef {object} ChangeDetails
 * @property {RecordedChange | null} change Null if the user can see no such change.
 * @property {Progress} progress
 * @property {Activity[]} activities
 * @property {import('../hosts/api.js').Rollout[]} rollouts
 * @property {FailedHook[]} failed
 * @property {import('./values.js').CurrentValue[]} values The present values of its keys, if it has failed.
 */

/** The number of failed hooks whose output is read. */
const FAILURES_MAX = 5;

/** The number of hooks of a superseded change that are searched for a failure with its values. */
const SEARCHED_MAX = 20;

/** The number of later changes that are searched for the cause of a host's last failure. */
const LATER_MAX = 10;

/** The stages that a hook leaves by itself. They are those of `HookStage::is_pending`. */
const UNDER_WAY = ['waiting', 'changing', 'observing', 'rolling-back'];

/** @type {(first: HookId, second: HookId) => boolean} */
export const isSameHook = (first, second) => (
  first.host === second.host && first.hook === second.hook && first.api === second.api && first.key === second.key);

/** @type {(query: Record<string, string>) => Promise<RecordedChange[]>} */
const readHistory = async (query) => (await read(`/v2/history?${new URLSearchParams(query)}`)).changes;

/**
 * Reads the progress of a change. A failure is part of the result, so that the change can still be shown.
 * @type {(change: RecordedChange) => Promise<Progress>}
 */
export async function readProgress({ id, outcome }) {
  if (!outcome) return { hooks: [] };

  const request = { method: 'POST', body: JSON.stringify({ change: id }), isOptional: true };
  /** @type {Progress} */
  const progress = await read('/v2/rollouts/progress', request).catch((error) => ({ hooks: [], error: messageOf(error) }));
  if (outcome.kind === 'in-progress') return progress;

  // The stages of a superseded change are those of the change that has replaced it.
  if (outcome.kind === 'superseded') return { ...progress, hooks: progress.hooks.map((hook) => ({ ...hook, stage: 'superseded' })) };
  return { ...progress, hooks: progress.hooks.map(toFinalResult) };
}

/**
 * A change keeps the stages that its hooks had when it ended. Those that were under way would seem to go on for ever.
 * A stage is that of the host's last report, so a hook that is recorded as waiting may already have begun.
 * @type {(result: HookResult) => HookResult}
 */
function toFinalResult(result) {
  if (result.stage === 'rolling-back' && result.phase === 'rolled-back') return { ...result, stage: 'failed' };
  if (!UNDER_WAY.includes(result.stage)) return result;

  const ending = `it was last known to be ${nameState(result.stage)} when the change ended`;
  return { ...result, stage: 'unfinished', reason: result.reason ? `${ending}: ${result.reason}` : ending };
}

/**
 * Reads the change with this ID, and the state of its hooks. The values are taken from `known`, if that has them.
 * @type {(id: string, known?: RecordedChange | null) => Promise<ChangeDetails>}
 */
export async function readChange(id, known) {
  const change = await readRecord(id, known);
  if (!change) return { change, progress: { hooks: [] }, activities: [], rollouts: [], failed: [], values: [] };

  const isRunning = change.outcome?.kind === 'in-progress';
  const hasFailed = change.outcome?.kind === 'failed';
  const mayHalt = hasFailed && !change.undoneBy;
  // The steps and the causes of waits only add detail to the stages, so the page does without them after a failure.
  const [progress, activities, overview, values] = await Promise.all([
    readProgress(change),
    isRunning ? read('/v2/fleet/activity', { isOptional: true }).catch(() => []) : [],
    isRunning || mayHalt ? read('/v2/rollouts', { isOptional: true }).catch(() => null) : null,
    hasFailed ? readCurrentValues(change) : [],
  ]);

  const failed = await (change.outcome?.by ? listFailedAttempts : listFailedHooks)(change, progress);
  return { change, progress, activities, rollouts: overview?.rollouts ?? [], failed, values };
}

/** @type {(change: RecordedChange, progress: Progress) => Promise<FailedHook[]>} */
function listFailedHooks(change, { hooks }) {
  const results = hooks.filter(({ stage }) => stage === 'failed' || stage === 'rolling-back');
  return Promise.all(results.slice(0, FAILURES_MAX).map((result) => (
    findFailure(change, result).then((failure) => ({ result, failure }), (error) => ({ result, error: messageOf(error) })))));
}

/**
 * Lists the hooks whose last failure was with the values of a superseded change. The cluster records no other attempts.
 * @type {(change: RecordedChange, progress: Progress) => Promise<FailedHook[]>}
 */
async function listFailedAttempts(change, { hooks }) {
  const [successor] = await readHistory({ id: String(change.outcome?.by) });
  const end = successor?.index ?? change.index + 1;

  const attempts = await Promise.all(hooks.slice(0, SEARCHED_MAX).map(async (result) => {
    const failures = await readFailures(result.host).catch(() => []);
    return { result, failure: failures.find(({ hook, index }) => hook === result.hook && index >= change.index && index < end) };
  }));
  return attempts.filter(({ failure }) => failure).slice(0, FAILURES_MAX);
}

/** @type {(id: string, known?: RecordedChange | null) => Promise<RecordedChange | null>} */
async function readRecord(id, known) {
  if (!/^\d{1,15}$/.test(id)) return null;

  // A record of administration has no keyspace.
  const [current] = await readHistory({ id });
  if (!current?.api) return null;

  // The values can have megabytes. They change only if a key becomes secret, or the user's rights change.
  if (known?.id === current.id && known.isSecret === current.isSecret && known.keyCount === current.keyCount) {
    return { ...current, keys: known.keys, hasValues: known.hasValues };
  }
  const [complete] = await readHistory({ id, values: 'true' });
  return complete ?? null;
}

/**
 * Returns a hook's last failure, unless that belongs to another change. A host keeps no earlier one.
 * @type {(change: RecordedChange, result: HookResult) => Promise<Failure | undefined>}
 */
async function findFailure(change, result) {
  const failure = (await readFailures(result.host)).find(({ hook }) => hook === result.hook);
  if (!failure || failure.index < change.index) return undefined;
  if (failure.index === change.index) return failure;

  // The hook had read later keys too. If those include another change for it, the failure is that change's.
  const query = { api: String(change.api), maxIndex: String(failure.index), limit: String(LATER_MAX) };
  const later = (await readHistory(query)).filter(({ id }) => id > change.id);
  if (later.length === LATER_MAX) return undefined;

  const suspects = change.outcome?.suspects ?? [];
  const others = later.filter(({ id }) => !suspects.some((suspect) => suspect.id === id));
  const progresses = await Promise.all(others.map(readProgress));
  const isOvertaken = progresses.some(({ hooks, error }) => error || hooks.some((hook) => isSameHook(hook, result)));
  return isOvertaken ? undefined : failure;
}
