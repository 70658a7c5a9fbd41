// @ts-check
// The reports of all hosts, and the records of rollouts.

import { send } from '../api.js';
import { createRecorded, readRecorded } from '../recorded.js';
import { identifyMarks, readSecretMarks } from '../secrets.js';

/**
 * @typedef {'ok' | 'warning' | 'problem'} Level
 * @typedef {{source?: string, hooksFrom?: object}} HookOrigin
 * @typedef {{name: string, state: string, level: Level, detail: string, key?: string, index?: number} & HookOrigin} Item
 * @typedef {object} Host
 * @property {string} name
 * @property {string} role
 * @property {string} state Only with `reporting` are its items current.
 * @property {Level} level
 * @property {number | null} seen The seconds since its last report.
 * @property {string | null} hostname
 * @property {string | null} address
 * @property {string | null} version
 * @property {number | null} certificateExpiry In seconds since 1970.
 * @property {Item[]} hooks
 * @property {Item[]} services
 * @property {Item[]} locks
 * @property {Item[]} backups
 * @property {Item[]} rollouts
 * @property {{role: string, token: string} | null} enrolment
 * @property {{reason: string} | null} drain
 * @property {{level: Level, check: string, text: string}[]} problems
 * @typedef {{member: string, unreached: string[], hosts: Host[]}} Fleet
 * @typedef {{kind: string, reason: string, isStuck: boolean, command: string | null, consequence: string | null, condition?: string}} Blocker
 * @typedef {{host: string, key: string, health: string}} Instance
 * @typedef {{host: string, blocker?: Blocker}} Reboot
 * @typedef {{rollouts: Rollout[], instances?: Instance[], reboots?: Reboot[], out?: {host: string}[]}} Overview
 * @typedef {object} Registration
 * @property {string} name The name of the host.
 * @property {string} phase
 * @property {number} index The index at which the host has read the keys.
 * @property {string} state The digest of those keys; empty unless the user may read them all.
 * @property {number | null} appliedIndex
 * @property {boolean} hasTurn
 * @property {string | null} reason
 * @property {boolean} [isDrained]
 * @property {string | null} [file] The digest of its hook file.
 * @property {{kind: string, host?: string, cause?: {kind: string}} | null} [waitsFor]
 * @property {string | null} [waitReason]
 * @property {string | null} [overrideCommand]
 * @property {Blocker} [blocker] The exact cause of its wait.
 * @property {string} [setAside] The reason why the rollout continues although this host has failed.
 * @property {{reason: string, isFinal: boolean}} [serviceFault]
 * @typedef {object} Halt
 * @property {string} host
 * @property {number} index
 * @property {string} state
 * @property {string} reason
 * @property {number | null} [time] In seconds since 1970.
 * @property {string | null} [step]
 * @property {string | null} [output]
 * @property {boolean} [isOutputWithheld]
 * @property {boolean} [isUndoFutile]
 * @property {number} [firstFailed] The first of several failed changes of the same keys.
 * @property {string} [resumeCommand]
 * @property {import('../outcome.js').Suspect[]} [suspects]
 * @typedef {{hook: string, step: string, reason: string, time: number, index: number, output: string | null, isOutputWithheld: boolean}} Failure
 * @typedef {object} Rollout
 * @property {'v2' | 'v3'} api
 * @property {string} key
 * @property {string} hook
 * @property {number} atOnce
 * @property {string[]} [keys]
 * @property {Halt | null} halt
 * @property {number} [pausedAt] In seconds since 1970.
 * @property {{id: number, outcome: import('../outcome.js').Outcome}} [lastChange]
 * @property {Registration[]} hosts
 * @property {HTMLDetailsElement | null} [change] The last recorded change of its keys.
 * @property {string} [marks] The secret marks when that change was read.
 * @typedef {object} Service
 * @property {string} name
 * @property {string | null} site
 * @property {string} state
 * @property {Level} level
 * @property {number} healthy
 * @property {number} expected
 * @property {{change: number, commit: string | null} | null} applied
 * @property {{name: string, state: string, label?: string, level: Level, isPrimary?: boolean}[]} hosts
 * @typedef {{services: string[], level: Level, text: string, output: string | null, advice: {purpose: string, command: string}[]}} Finding
 * @typedef {{services: Service[], findings: Finding[]}} ServiceView
 */

/** The time limit of a request, in milliseconds. The member first asks the others. */
const TIMEOUT = 10_000;

/** @type {(path: string, options?: object) => Promise<any>} */
export const read = async (path, options) => (await send(path, { ...options, signal: AbortSignal.timeout(TIMEOUT) })).json();

/**
 * Reads a report that can have the output of commands, and then the secret marks that decide whether it is folded.
 * @type {typeof read}
 */
async function readWithOutput(path, options) {
  const report = await read(path, options);
  await readSecretMarks();
  return report;
}

/** @type {() => Promise<Fleet>} */
export const readFleet = () => read('/v2/fleet');

/** @type {() => Promise<ServiceView>} */
export const readServices = () => readWithOutput('/v2/fleet/services');

/**
 * Reads the last failure of each hook of a host.
 * @type {(host: string) => Promise<Failure[]>}
 */
export const readFailures = (host) => readWithOutput(`/v2/fleet/failures?${new URLSearchParams({ host })}`);

/**
 * Reads the rollouts, with the change that each is about. That is taken from `known` while the index, the outcome and the secrets stay the same.
 * @type {(known: Rollout[]) => Promise<Overview>}
 */
export async function readRollouts(known) {
  /** @type {Overview} */
  const overview = await readWithOutput('/v2/rollouts');
  /** @param {Rollout} rollout */
  const identify = (rollout) => JSON.stringify([rollout.api, rollout.keys, findIndex(rollout), rollout.lastChange, rollout.marks]);
  const changes = new Map(known.map((rollout) => [identify(rollout), rollout.change]));

  const rollouts = await Promise.all(overview.rollouts.map(async (listed) => {
    const rollout = { ...listed, marks: identifyMarks() };
    const change = changes.get(identify(rollout));
    // After a failure, the next poll tries again.
    return { ...rollout, change: change === undefined ? await readChange(rollout).catch(() => undefined) : change };
  }));
  return { ...overview, rollouts };
}

/** @param {Rollout} rollout */
const findIndex = ({ halt, hosts }) => halt?.index ?? Math.max(...hosts.map((host) => host.index));

/** @param {Rollout} rollout */
async function readChange(rollout) {
  const query = { api: rollout.api, maxIndex: String(findIndex(rollout)), limit: '1' };
  const pages = await Promise.all((rollout.keys ?? []).map((key) => readRecorded({ ...query, key })));
  const changes = pages.flatMap((page) => page?.changes ?? []).sort((one, other) => other.id - one.id);
  if (changes.length === 0) return null;
  // One change may have written below several keys of the hook.
  const parts = changes.filter(({ id }) => id === changes[0].id);
  const keyCount = parts.reduce((sum, part) => sum + part.keyCount, 0);
  return createRecorded({ ...changes[0], keys: parts.flatMap(({ keys }) => keys), keyCount });
}
