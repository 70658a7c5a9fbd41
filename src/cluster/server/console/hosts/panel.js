// @ts-check
// One host, beside the list.

import { element } from '../dom.js';
import { formatTime } from '../recorded.js';
import { createLines, createMark } from './elements.js';
import { createItem, formatSeen } from './lists.js';
import { createLog } from './log.js';
import { describeHalt } from './rollouts.js';
import { nameSteps, prefixStep } from './steps.js';

/** @typedef {import('./api.js').Item} Item */

/**
 * Creates the sections that describe a host.
 * @param {import('./api.js').Host} host
 * @param {import('./api.js').Rollout[]} rollouts
 * @param {import('./api.js').Failure[]} failures
 * @returns {HTMLElement[]}
 */
export function describeHost(host, rollouts, failures) {
  const own = rollouts.filter(({ hosts }) => hosts.some(({ name }) => name === host.name));
  const halts = own.flatMap(({ halt, hook, key }) => (halt ? [describeHalt(halt, hook, key)] : []));
  const { enrolment, drain, certificateExpiry: expiry } = host;
  const absent = host.state === 'reporting' ? 'none' : 'unknown';
  const facts = [
    ['Role', host.role],
    ['State', host.state],
    ['Seen', formatSeen(host)],
    ['Host name', host.hostname],
    ['Address', host.address],
    ['Version', host.version],
    ['Certificate expiry', expiry === null ? absent : new Date(expiry * 1000).toLocaleString()],
    ...(enrolment ? [['Enrolled as', enrolment.role], ['Join token', enrolment.token]] : []),
    ...(drain ? [['Drained', drain.reason || 'without a reason']] : []),
  ];
  /** @type {(title: string, lines: HTMLElement[]) => HTMLElement} */
  const section = (title, lines) => (
    element('section', {}, element('h2', {}, title), createLines(lines) ?? element('p', { class: 'hint' }, absent)));
  return [
    element('dl', { class: 'facts' }, ...facts.map(([name, fact]) => (
      element('div', {}, element('dt', {}, name), element('dd', {}, fact ?? 'unknown'))))),
    section('Problems', host.problems.map(({ level, text }) => createMark(level, text))),
    section('Hooks', describeHooks(host.hooks)),
    ...(failures.length > 0 ? [section('Last failures', failures.map((failure) => describeFailure(failure, host.hooks)))] : []),
    section('Rollouts', [...host.rollouts.map(describeItem), ...halts]),
    section('Services', host.services.map(describeItem)),
    section('Locks', host.locks.map(describeItem)),
    section('Backups', host.backups.map(describeItem)),
  ];
}

/** @type {(failure: import('./api.js').Failure, hooks: Item[]) => HTMLElement} */
function describeFailure({ hook, step, reason, time, output }, hooks) {
  const key = hooks.find(({ name }) => name === hook)?.key;
  return element(
    'div',
    { class: 'failure' },
    `${hook}: ${nameSteps(`at ${formatTime(time * 1000)}, in the step ${prefixStep(step, reason)}`, hook, key)}`,
    output && createLog(output),
  );
}

/**
 * Describes the hooks of a host. If it takes hooks from keys, each one names its source.
 * @param {Item[]} hooks
 */
function describeHooks(hooks) {
  const usesKeys = hooks.some(({ hooksFrom }) => hooksFrom);

  return hooks.map((hook) => {
    const line = describeItem(hook);
    if (usesKeys && !hook.hooksFrom) {
      line.append(element('p', { class: 'hint' }, `from ${hook.source ?? 'a local file'}`));
    }
    return line;
  });
}

/** @param {Item} item */
function describeItem(item) {
  const subject = [item.key, item.index && `index ${item.index}`].filter(Boolean).join(', ');
  const detail = nameSteps(item.detail, item.name, item.key);
  return element('div', {}, createItem(item), ...[detail, subject].filter(Boolean).map((text) => element('p', { class: 'hint' }, text)));
}
