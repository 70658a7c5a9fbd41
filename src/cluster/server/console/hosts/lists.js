// @ts-check
// The lists of hosts, announcers and locks, made of the hosts' reports.

import { element, formatCount, formatPlural, formatSeconds } from '../dom.js';
import { nameState } from '../outcome.js';
import { createLines, createMark, sortByLevel } from './elements.js';
import { MACHINE_ID } from './names.js';

/**
 * @typedef {import('./api.js').Host} Host
 * @typedef {import('./api.js').Item} Item
 * @typedef {import('./elements.js').List} List
 * @typedef {Item & {host: string}} HostItem
 */

/**
 * Returns the age of a host's last report.
 * @param {Host} host
 */
export function formatSeen({ seen }) {
  if (seen === null) return 'unknown';
  return seen === 0 ? 'now' : `${formatSeconds(seen)} ago`;
}

/**
 * Creates the mark of an item with its name and state.
 * @param {Item} item
 */
export const createItem = ({ name, state, level }) => createMark(level, element('span', { class: 'code' }, name), `: ${nameState(state)}`);

/**
 * Lists the hosts, those with a problem first.
 * @param {Host[]} hosts
 * @returns {List}
 */
export function listHosts(hosts) {
  const rows = sortByLevel(hosts).map((host) => {
    // The other problems are those of the items in the next cells.
    const problems = host.problems.filter(({ check }) => !['hook', 'service', 'lock'].includes(check));
    const status = [
      ...(MACHINE_ID.test(host.name) && host.hostname ? [`on ${host.hostname}`] : []),
      ...problems.map(({ level, text }) => createMark(level, text)),
      ...(host.drain ? [createMark('unknown', `drained: ${host.drain.reason}`)] : []),
    ];
    const items = [host.hooks, host.services, host.locks].map((list) => createLines(list.map(createItem)));
    return { host: host.name, level: host.level, cells: [host.role, host.address, formatSeen(host), ...items, createLines(status)] };
  });
  /** @type {(text: string, matches: (host: Host) => unknown) => string[]} */
  const count = (text, matches) => (hosts.some(matches) ? [`${formatCount(hosts.filter(matches).length)} ${text}`] : []);
  const summary = [
    formatPlural(hosts.length, 'host'),
    ...count('with a problem', ({ level }) => level === 'problem'),
    ...count('with a warning', ({ level }) => level === 'warning'),
    ...count('not reporting', ({ state }) => state !== 'reporting'),
    ...count('drained', ({ drain }) => drain),
  ].join(', ');
  return { columns: ['Host', 'Role', 'Address', 'Seen', 'Hooks', 'Services', 'Locks', 'Notes'], groups: [{ rows }], summary };
}

/**
 * Lists each service with the hosts that announce it, or should.
 * @param {Host[]} hosts
 * @returns {List}
 */
export function listAnnouncers(hosts) {
  const groups = groupByName(hosts, 'services').map(([name, items]) => {
    const announced = items.filter(({ state }) => state === 'announced').length;
    return {
      title: createTitle(name, `announced by ${formatCount(announced)} of ${formatPlural(items.length, 'host')}`),
      rows: items.map(({ host, level, state, key = '', detail }) => ({ host, level, cells: [state, key, detail] })),
    };
  });
  return { columns: ['Host', 'State', 'Key', 'Detail'], groups, summary: formatPlural(groups.length, 'service') };
}

/**
 * Lists each lock with its holders, and then the hosts that wait for it.
 * @param {Host[]} hosts
 * @returns {List}
 */
export function listLocks(hosts) {
  const groups = groupByName(hosts, 'locks').map(([name, items]) => {
    const holders = items.filter(({ state }) => state === 'holding');
    const names = holders.map(({ host }) => host).join(', ');
    return {
      // The holder may be silent, or on a host without a daemon.
      title: createTitle(name, names ? `held by ${names}` : 'no host reports that it holds this lock'),
      rows: [...new Set([...holders, ...items])].map(({ host, level, state, detail }) => (
        { host, level, cells: [state === 'holding' ? element('strong', {}, state) : state, detail] })),
    };
  });
  return { columns: ['Host', 'State', 'Detail'], groups, summary: formatPlural(groups.length, 'lock') };
}

/** @type {(name: string, state: string) => import('./elements.js').Content[]} */
const createTitle = (name, state) => [element('strong', { class: 'code' }, name), ` ${state}`];

/** @type {(hosts: Host[], kind: 'services' | 'locks') => [string, HostItem[]][]} */
function groupByName(hosts, kind) {
  /** @type {Map<string, HostItem[]>} */
  const groups = new Map();
  for (const host of hosts) {
    for (const item of host[kind]) {
      const group = groups.get(item.name) ?? [];
      group.push({ ...item, host: host.name });
      groups.set(item.name, group);
    }
  }
  return [...groups].sort(([one], [other]) => (one < other ? -1 : 1));
}
