// @ts-check
// The list of rollouts. A record outlives its host, so only a current report confirms it.

import { createChangeLink } from '../change/progress.js';
import { element, formatCount, formatPlural } from '../dom.js';
import { FAILED_PHASES, describeSuspects, nameState } from '../outcome.js';
import { toHash as toTreeHash } from '../paths.js';
import { formatTime } from '../recorded.js';
import { fromText } from '../v3/bytes.js';
import { toHash as toV3Hash } from '../v3/place.js';
import { createLines, createMark } from './elements.js';
import { OUTPUT_WITHHELD, createLog } from './log.js';
import { nameSteps, prefixStep } from './steps.js';
import { createAdvice, describeFault, describeWait, listFleetGroups } from './waits.js';

/**
 * @typedef {import('./api.js').Host} Host
 * @typedef {import('./api.js').Rollout} Rollout
 */

/** The state of a held hook, which keeps the files of another cluster. */
const NO_STATE = 'none';

/**
 * Lists each rollout with its hosts, then the waiting reboots and the unhealthy instances.
 * `hosts` is empty if the reports cannot be read.
 * @type {(overview: import('./api.js').Overview, hosts: Host[]) => import('./elements.js').List}
 */
export function listRollouts(overview, hosts) {
  const { rollouts } = overview;
  const byName = new Map(hosts.map((host) => [host.name, host]));
  const halted = rollouts.filter(({ halt }) => halt).length;
  return {
    columns: ['Host', 'State', 'Detail'],
    groups: [...rollouts.map((rollout) => createGroup(rollout, byName)), ...listFleetGroups(overview)],
    summary: formatPlural(rollouts.length, 'rollout') + (halted > 0 ? `, ${formatCount(halted)} halted` : ''),
  };
}

/** @type {(rollout: Rollout, byName: Map<string, Host>) => import('./elements.js').Group} */
function createGroup({ api, key, hook, atOnce, halt, pausedAt, hosts, change }, byName) {
  const index = Math.max(...hosts.map((host) => host.index));
  const latest = hosts.find((host) => host.index === index && host.state !== NO_STATE)?.state;
  const files = [...new Set(hosts.map(({ file }) => file).filter(Boolean))];
  const rows = hosts.map((host) => {
    const { name, phase, state, hasTurn, isDrained, blocker, setAside, serviceFault } = host;
    const doubt = findDoubt(byName.get(name), hook);
    const isBehind = phase === 'applied' && (state !== latest || host.waitsFor);
    const word = nameHost(host, Boolean(halt), Boolean(isBehind));
    const words = [word, setAside && 'set aside', serviceFault && 'unhealthy', hasTurn && 'has the turn', isDrained && 'drained', doubt !== `hook: ${word}` && doubt];
    /** @type {import('./elements.js').Row['level']} */
    let level = phase === 'applied' && !isBehind ? 'ok' : 'unknown';
    if (FAILED_PHASES.includes(phase) || blocker?.isStuck || serviceFault?.isFinal) level = 'problem';
    else if (doubt || serviceFault) level = 'warning';
    const details = listDetails(host, files, byName).map((line) => (typeof line === 'string' ? nameSteps(line, hook, key) : line));
    return { host: name, level, cells: [words.filter(Boolean).join(', '), createLines(details)] };
  });
  const applied = hosts.filter((host) => host.phase === 'applied' && host.state === latest && !host.waitsFor && !host.serviceFault).length;
  const href = api === 'v3' ? toV3Hash({ list: 'keys', prefix: fromText(key) }) : toTreeHash(key, false);
  const title = [
    element('strong', { class: 'code' }, hook),
    api === 'v3' ? ' on the v3 key ' : ' on ',
    element('a', { href, class: 'code' }, key),
    `, ${formatCount(atOnce)} at once: applied on ${formatCount(applied)} of ${formatPlural(hosts.length, 'host')}`,
    pausedAt ? element('p', {}, createMark('warning', `Paused since ${formatTime(pausedAt * 1000)}, until "etcdctl rollout unpause".`)) : null,
    halt && describeHalt(halt, hook, key),
    // This need not be a fault, because a hook file may name its own host's paths.
    files.length > 1 ? element('p', { class: 'hint' }, 'The hook files of its hosts differ.') : null,
    change ? showChange(change, Boolean(halt)) : null,
  ];
  return { title, rows };
}

/**
 * Returns the word for the state of a host, as "etcdctl rollout status" prints it.
 * @type {(host: import('./api.js').Registration, isHalted: boolean, isBehind: boolean) => string}
 */
function nameHost({ phase, state, waitsFor, reason, blocker }, isHalted, isBehind) {
  if (state === NO_STATE) return 'held';
  if (phase !== 'waiting' && !isBehind) return nameState(phase);
  if (reason) return nameState('unable');
  if (isHalted && (phase === 'waiting' || waitsFor)) return nameState('halted');
  return blocker?.kind === 'paused' ? 'paused' : 'waiting';
}

/**
 * Creates the explanation of a halt.
 * @param {import('./api.js').Halt} halt
 * @param {string} hook
 * @param {string} key
 * @returns {HTMLElement}
 */
export function describeHalt(halt, hook, key) {
  const { host, state, reason, time, step, output, isOutputWithheld, suspects } = halt;
  const when = time ? ` at ${formatTime(time * 1000)}` : '';
  return element(
    'div',
    { class: 'halt' },
    createMark('problem', nameSteps(`Halted by ${host}${when}${step ? `, in the step ${prefixStep(step, reason)}` : `: ${reason}`}`, hook, key)),
    output && createLog(output),
    isOutputWithheld || !state ? element('p', { class: 'hint' }, OUTPUT_WITHHELD) : null,
    suspects?.length ? element('p', {}, `Suspects: ${describeSuspects(suspects)}`) : null,
    ...adviseOnHalt(halt),
  );
}

/**
 * Returns the active halt of which a change is a suspect.
 * @type {(rollouts: Rollout[], id: number) => import('./api.js').Halt | undefined}
 */
export const findHaltOf = (rollouts, id) => (
  rollouts.flatMap(({ halt }) => halt ?? []).find(({ suspects }) => suspects?.some((suspect) => suspect.id === id)));

/**
 * Creates the commands that end a halt.
 * @type {(halt: import('./api.js').Halt) => import('./elements.js').Content[]}
 */
export function adviseOnHalt({ suspects, isUndoFutile, firstFailed, resumeCommand }) {
  const changes = (suspects ?? []).flatMap((suspect) => (suspect.kind === 'change' ? [Number(suspect.id)] : []));
  return [
    changes.length > 0 && !isUndoFutile ? createAdvice('To take the change back', `etcdctl undo ${Math.max(...changes)} --wait`) : null,
    firstFailed ? element('p', {}, 'To go back, write the last good values, which ', createChangeLink(firstFailed, `change ${firstFailed}`), ' has replaced.') : null,
    resumeCommand ? createAdvice('To try the same values again after a repair', resumeCommand) : null,
  ];
}

/** @type {(change: HTMLDetailsElement, isHalted: boolean) => HTMLElement} */
function showChange(change, isHalted) {
  // The table is patched with the nodes of this copy.
  const copy = /** @type {HTMLDetailsElement} */ (change.cloneNode(true));
  copy.open = isHalted;
  copy.dataset.subject = `${change.dataset.subject} ${isHalted}`;
  return element('div', {}, element('p', { class: 'hint' }, 'Last recorded change'), copy);
}

/** @type {(host: import('./api.js').Registration, files: unknown[], byName: Map<string, Host>) => import('./elements.js').Content[]} */
function listDetails(host, files, byName) {
  const { reason, file } = host;
  const lines = [
    reason,
    ...describeFault(host),
    ...describeWait(host, byName),
    file && files.length > 1 && `hook file ${files.indexOf(file) + 1} of ${files.length}`,
  ];
  return lines.flatMap((line) => line || []);
}

/**
 * Returns why the record of a host may be outdated; nothing if its hook is known to run.
 * @type {(host: Host | undefined, hook: string) => string}
 */
function findDoubt(host, hook) {
  if (host?.state !== 'reporting') return `host ${host?.state ?? 'unknown'}`;
  const item = host.hooks.find(({ name }) => name === hook);
  if (!item) return 'hook not reported';
  return item.level === 'ok' ? '' : `hook: ${nameState(item.state)}`;
}
