// @ts-check
// The problems that "etcdctl doctor" finds. The first page lists them, and a banner on every other page leads there.

import { byId, element, formatCount } from './dom.js';
import { read } from './hosts/api.js';
import { createMark, patch } from './hosts/elements.js';

/** @typedef {{check: string, finding: string, advice?: string}} Problem */

/** The time between a response and the next request, in milliseconds. Each request asks all members. */
const INTERVAL = 4000;

/** @type {Problem[]} Empty after a failed request, because the page then says that its member does not answer. */
let problems = [];

/** Reads the problems once, draws the banner, and returns their number. */
export async function updateProblems() {
  problems = await read('problems', { isOptional: true }).catch(() => []);

  const [first, ...others] = problems;
  const more = others.length > 0 ? ` (and ${formatCount(others.length)} more)` : '';
  const banner = /** @type {HTMLElement} */ (byId('problems'));
  banner.hidden = !first;
  patch(banner, first ? [element('span', {}, first.finding), element('a', { href: '#services' }, `Show${more}`)] : []);
  return problems.length;
}

/** Keeps the problems current; never returns. */
export async function followProblems() {
  for (;;) {
    await new Promise((resume) => { setTimeout(resume, INTERVAL); });
    if (!document.hidden) await updateProblems();
  }
}

/**
 * Creates an item for each problem that the findings about the services do not explain.
 * @param {import('./hosts/api.js').Finding[]} findings
 */
export function createProblems(findings) {
  return problems.filter((problem) => !isExplained(problem, findings)).map(({ check, finding, advice }) => element(
    'li',
    { 'data-level': 'problem', 'data-check': check },
    createMark('problem', element('strong', {}, check), `: ${finding}`),
    advice ? element('p', {}, advice) : null,
  ));
}

/**
 * Returns whether a problem is that of a host's hook, and a finding already names both.
 * @type {(problem: Problem, findings: import('./hosts/api.js').Finding[]) => boolean}
 */
function isExplained({ finding }, findings) {
  const [, host, hook] = /^(\S+): (?:hook|rollout|service) (\S+):/.exec(finding) ?? [];
  return findings.some(({ level, services, text }) => (
    level === 'problem' && services.includes(hook) && text.split(/[\s,:]+/).includes(host)));
}
