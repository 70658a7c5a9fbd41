// @ts-check
// The causes of waits and the faults that halt nothing, with the commands that end them.

import { element, keepFlagsWhole } from '../dom.js';
import { createLines } from './elements.js';

/**
 * @typedef {import('./api.js').Overview} Overview
 * @typedef {import('./api.js').Registration} Registration
 * @typedef {import('./elements.js').Content} Content
 * @typedef {import('./elements.js').Row} Row
 */

/** @type {(text: string, command: string) => HTMLElement} */
export const createAdvice = (text, command) => element('p', {}, `${text}: `, element('code', { class: 'code' }, ...keepFlagsWhole(command)));

/**
 * Explains why a host waits, unless the cause is a halt.
 * @type {(host: Registration, byName: Map<string, import('./api.js').Host>) => Content[]}
 */
export function describeWait({ blocker, waitsFor, waitReason, overrideCommand }, byName) {
  if (!waitsFor || waitsFor.kind === 'halted') return [];
  if (blocker?.kind === 'set-aside') return [blocker.command && createAdvice('To try again after a repair', blocker.command)];
  if (blocker) return describeBlocker(blocker);

  // Without a blocker, only a release ends a wait. Releasing a host that is at work would take two hosts out.
  const isSilent = byName.get(waitsFor.host ?? '')?.state === 'silent';
  const needsOperator = isSilent || ['broken', 'drained'].includes(waitsFor.cause?.kind ?? '');
  return [waitReason ?? null, needsOperator && overrideCommand ? createAdvice('To go on anyway', overrideCommand) : null];
}

/**
 * Explains why a host is set aside, or has not passed.
 * @type {(host: Registration) => Content[]}
 */
export function describeFault({ name, setAside, serviceFault, isDrained }) {
  const lines = [];
  if (setAside) lines.push(`It is set aside, because ${setAside}.`);
  if (serviceFault) lines.push(`It has not passed: ${serviceFault.reason}.`);

  if ((setAside || serviceFault?.isFinal) && !isDrained) {
    lines.push(createAdvice('To take it out of service and skip it', formatCommand('host drain', name)));
  }
  return lines;
}

/**
 * Lists the reboots that wait, and the remembered instances that are not healthy.
 * @type {(overview: Overview) => import('./elements.js').Group[]}
 */
export function listFleetGroups(overview) {
  /** @type {Row[]} */
  const reboots = [];
  for (const { host, blocker } of overview.reboots ?? []) {
    if (!blocker) continue;
    reboots.push({ host, level: blocker.isStuck ? 'problem' : 'unknown', cells: ['waiting', createLines(describeBlocker(blocker))] });
  }

  const unhealthy = (overview.instances ?? []).filter(({ health }) => health !== 'healthy');
  const groups = [
    { title: ['Reboots that wait'], rows: reboots },
    { title: ['Instances that are not healthy'], rows: unhealthy.map((instance) => createInstanceRow(instance, overview)) },
  ];
  return groups.filter(({ rows }) => rows.length > 0);
}

/** @type {(blocker: import('./api.js').Blocker) => Content[]} */
function describeBlocker({ reason, command, consequence, condition }) {
  if (!command) return [reason];
  if (condition) return [reason, createAdvice(`If ${condition}`, command)];
  return [reason, createAdvice(consequence ? `To go on anyway, which ${consequence}` : 'To go on', command)];
}

/** @type {(instance: import('./api.js').Instance, overview: Overview) => Row} */
function createInstanceRow({ host, key, health }, { rollouts, out = [] }) {
  const registrations = rollouts.flatMap(({ hosts }) => hosts).filter(({ name }) => name === host);
  const isInGoodTurn = registrations.some(({ hasTurn, phase }) => hasTurn && phase === 'changing');
  if (isInGoodTurn && health !== 'silent') return { host, level: 'unknown', cells: ['out during a turn', createLines([key])] };

  const isLost = health === 'failed' || health === 'silent';
  const isOut = out.some((entry) => entry.host === host);
  const hasUnfinishedChange = registrations.some(({ hasTurn, reason, serviceFault }) => hasTurn || reason || serviceFault);

  /** @type {Content[]} */
  const lines = [key];
  if (isLost && !isOut && !hasUnfinishedChange) {
    lines.push(createAdvice('If it was retired, make the cluster forget it', formatCommand('rollout release', host)));
  }
  return { host, level: isLost ? 'warning' : 'unknown', cells: [health === 'failed' ? 'down' : health, createLines(lines)] };
}

/**
 * Returns a command about a host, quoted for a POSIX shell.
 * @type {(command: string, host: string) => string}
 */
function formatCommand(command, host) {
  if (/^\w[\w.-]*$/.test(host)) return `etcdctl ${command} ${host}`;
  return `etcdctl ${command} -- '${host.replaceAll("'", "'\\''")}'`;
}
