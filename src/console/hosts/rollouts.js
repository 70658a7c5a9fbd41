// @ts-check
// The list of rollouts. A record outlives its host, so only a current report confirms it.

import { element, formatCount, formatPlural } from '../dom.js';
import { toHash as toTreeHash } from '../paths.js';
import { fromText } from '../v3/bytes.js';
import { toHash as toV3Hash } from '../v3/place.js';
import { createMark } from './elements.js';

/**
 * @typedef {import('./api.js').Host} Host
 * @typedef {import('./api.js').Rollout} Rollout
 */

const FAILURES = ['failed', 'rejected', 'rolling-back', 'rolled-back'];

/** The state of a held hook, which keeps the files of another cluster. */
const NO_STATE = 'none';

/**
 * Lists each rollout with its hosts. `hosts` is empty if the reports cannot be read.
 * @type {(rollouts: Rollout[], hosts: Host[]) => import('./elements.js').List}
 */
export function listRollouts(rollouts, hosts) {
  const byName = new Map(hosts.map((host) => [host.name, host]));
  const halted = rollouts.filter(({ halt }) => halt).length;
  return {
    columns: ['Host', 'State', 'Applied index', 'Detail'],
    groups: rollouts.map((rollout) => createGroup(rollout, byName)),
    summary: formatPlural(rollouts.length, 'rollout') + (halted > 0 ? `, ${formatCount(halted)} halted` : ''),
  };
}

/** @type {(rollout: Rollout, byName: Map<string, Host>) => import('./elements.js').Group} */
function createGroup({ api, key, hook, atOnce, halt, hosts }, byName) {
  const index = Math.max(...hosts.map((host) => host.index));
  const latest = hosts.find((host) => host.index === index && host.state !== NO_STATE)?.state;
  const rows = hosts.map(({ name, phase, state, hasTurn, appliedIndex, reason }) => {
    const doubt = findDoubt(byName.get(name), hook);
    const isBehind = phase === 'applied' && state !== latest;
    const lag = state === NO_STATE ? 'held' : 'behind';
    const word = isBehind ? lag : phase.replace('-', ' ');
    const words = [word, hasTurn && 'has the turn', doubt !== `hook: ${word}` && doubt];
    /** @type {import('./elements.js').Row['level']} */
    let level = phase === 'applied' && !isBehind ? 'ok' : 'unknown';
    if (FAILURES.includes(phase)) level = 'problem';
    else if (doubt) level = 'warning';
    return { host: name, level, cells: [words.filter(Boolean).join(', '), String(appliedIndex ?? 'none'), reason] };
  });
  const applied = hosts.filter(({ phase, state }) => phase === 'applied' && state === latest).length;
  const href = api === 'v3' ? toV3Hash({ list: 'keys', prefix: fromText(key) }) : toTreeHash(key, false);
  const title = [
    element('strong', { class: 'code' }, hook),
    api === 'v3' ? ' on the v3 key ' : ' on ',
    element('a', { href, class: 'code' }, key),
    `, ${formatCount(atOnce)} at once: ${formatCount(applied)} of ${formatPlural(hosts.length, 'host')} at index ${index}`,
    halt && element('p', {}, createMark('problem', `Halted by ${halt.host} at index ${halt.index}: ${halt.reason}`)),
  ];
  return { title, rows };
}

/**
 * Returns why the record of a host may be outdated; nothing if its hook is known to run.
 * @type {(host: Host | undefined, hook: string) => string}
 */
function findDoubt(host, hook) {
  if (host?.state !== 'reporting') return `host ${host?.state ?? 'unknown'}`;
  const item = host.hooks.find(({ name }) => name === hook);
  if (!item) return 'hook not reported';
  return item.level === 'ok' ? '' : `hook: ${item.state}`;
}
