// @ts-check
// The view of the services. The member computes it, so that "etcdctl status SITE" says the same.

import { createChangeLink, linkChanges } from '../change/progress.js';
import { element, formatCount, formatPlural } from '../dom.js';
import { createProblems } from '../problems.js';
import { createCells, createHead, createMark, sortByLevel, toHash } from './elements.js';
import { createLog } from './log.js';
import { labelHost } from './names.js';
import { createAdvice } from './waits.js';

/**
 * @typedef {import('./api.js').ServiceView} ServiceView
 * @typedef {import('./api.js').Service} Service
 */

const COLUMNS = ['Service', 'Condition', 'Healthy', 'Applied', 'Hosts'];

/** The states that get a green mark. Any other state without a fault gets a neutral one. */
const GOOD = ['healthy', 'applied'];

/** The number of hosts that a row names. */
const HOSTS_MAX = 8;

/** @type {(subject: {level: import('./api.js').Level, state: string}) => import('./api.js').Level | 'unknown'} */
const toMarkLevel = ({ level, state }) => (level === 'ok' && !GOOD.includes(state) ? 'unknown' : level);

/**
 * Creates the problems, the findings, and the table of the services that contain the lower-case text `wanted`.
 * The filter spares the problems and the findings, because this page has no banner for them.
 * @type {(view: ServiceView, wanted: string) => HTMLElement[]}
 */
export function createServices({ services, findings }, wanted) {
  const items = [...createProblems(findings), ...findings.map(createFinding)];
  const rows = sortByLevel(services).map(createRow).filter((row) => row.textContent?.toLowerCase().includes(wanted));

  const nodes = [element('ul', { class: 'findings', 'aria-label': 'Faults and changes' }, ...items)];
  if (rows.length > 0) nodes.push(element('table', {}, createHead(COLUMNS), element('tbody', {}, ...rows)));
  return items.length + rows.length > 0 ? nodes : [];
}

/** @param {ServiceView} view */
export function summarizeServices({ services, findings }) {
  const faulty = services.filter(({ level }) => level === 'problem').length;
  const names = new Set(services.flatMap(({ name, site }) => [name, `${site}.${name}`]));
  const hooks = findings.filter(({ level, services: [name] }) => level === 'problem' && name && !names.has(name)).length;

  return formatPlural(services.length, 'service')
    + (faulty > 0 ? `, ${formatCount(faulty)} with a problem` : '')
    + (hooks > 0 ? `; ${formatPlural(hooks, 'failing hook')}` : '');
}

/** @type {(finding: import('./api.js').Finding) => HTMLElement} */
function createFinding({ services, level, text, output, advice }) {
  return element(
    'li',
    { 'data-level': level },
    createMark(level === 'ok' ? 'unknown' : level, element('strong', {}, services.join(', ')), ...linkChanges(`: ${text}`)),
    output && createLog(output),
    ...advice.map(({ purpose, command }) => createAdvice(purpose[0].toUpperCase() + purpose.slice(1), command)),
  );
}

/** @type {(service: Service) => HTMLElement} */
function createRow(service) {
  const { name, site, state, healthy, expected, applied, hosts } = service;
  const title = createMark(toMarkLevel(service), element('strong', {}, name), site && element('span', { class: 'hint' }, ` in ${site}`));
  const cells = [
    state,
    expected > 0 ? `${formatCount(healthy)} of ${formatCount(expected)}` : null,
    applied && createApplied(applied),
    createHosts(hosts),
  ];

  return element(
    'tr',
    { 'data-service': name },
    element('th', { scope: 'row' }, title),
    ...createCells(COLUMNS, cells),
  );
}

/** @type {(applied: {change: number, commit: string | null}) => HTMLElement} */
function createApplied({ change, commit }) {
  return createChangeLink(change, `change ${change}${commit ? ` (commit ${commit})` : ''}`);
}

/** @type {(hosts: Service['hosts']) => HTMLElement} */
function createHosts(hosts) {
  const shown = sortByLevel(hosts).filter((host, position) => position < HOSTS_MAX || host.isPrimary);
  const marks = shown.map((host) => {
    const link = element('a', { href: toHash({ list: 'services', host: host.name }) }, labelHost(host.name));
    return createMark(toMarkLevel(host), link, `${host.isPrimary ? ' (primary)' : ''} ${host.label ?? host.state}`);
  });
  const omitted = hosts.length - marks.length;
  return element('div', { class: 'instances' }, ...marks, omitted > 0 ? `and ${formatCount(omitted)} more` : null);
}
