// @ts-check
// The reports of all hosts, and the records of rollouts.

import { send } from '../api.js';

/**
 * @typedef {'ok' | 'warning' | 'problem'} Level
 * @typedef {{name: string, state: string, level: Level, detail: string, key?: string, index?: number}} Item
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
 * @typedef {object} Registration
 * @property {string} name The name of the host.
 * @property {string} phase
 * @property {number} index The index at which the host has read the keys.
 * @property {string} state The digest of those keys.
 * @property {number | null} appliedIndex
 * @property {boolean} hasTurn
 * @property {string | null} reason
 * @typedef {object} Rollout
 * @property {'v2' | 'v3'} api
 * @property {string} key
 * @property {string} hook
 * @property {number} atOnce
 * @property {{host: string, index: number, reason: string} | null} halt
 * @property {Registration[]} hosts
 */

/** The time limit of a request, in milliseconds. The member first asks the others. */
const TIMEOUT = 10_000;

/** @type {(path: string) => Promise<any>} */
const read = async (path) => (await send(path, { signal: AbortSignal.timeout(TIMEOUT) })).json();

/** @type {() => Promise<Fleet>} */
export const readFleet = () => read('/v2/fleet');

/** @type {() => Promise<Rollout[]>} */
export const readRollouts = async () => (await read('/v2/rollouts')).rollouts;
