// @ts-check
// The problems that "etcdctl doctor" finds. The first page lists them, and a banner on every other page leads there.

import { ApiError, send } from './api.js';
import { byId, element, formatCount, keepFlagsWhole } from './dom.js';
import { createMark, patch } from './hosts/elements.js';
import { messageOf } from './v3/api.js';

/** @typedef {{check: string, finding: string, advice?: string}} Problem */

/** The time between a response and the next request, in milliseconds. Each request asks all members. */
const INTERVAL = 4000;

/** The time limit of a request, in milliseconds. The member waits several times for each member that is silent. */
const TIMEOUT = 60_000;

/** @type {Problem[]} */
let problems = [];

let onRead = () => {};

/**
 * Calls `listener` whenever the problems have been read.
 * @param {() => void} listener
 */
export function whenProblemsRead(listener) {
  onRead = listener;
}

/** Reads the problems once, shows them, and returns the number that the member has found. */
export async function updateProblems() {
  let count = 0;
  try {
    problems = await (await send('problems', { isOptional: true, signal: AbortSignal.timeout(TIMEOUT) })).json();
    count = problems.length;
  } catch (error) {
    // An empty list would claim that all is well. A refused login has its own dialog.
    const isRefused = error instanceof ApiError && error.status === 401;
    const finding = `The cluster could not be checked: ${messageOf(error)}`;
    problems = isRefused ? [] : [{ check: 'doctor', finding, advice: 'run etcdctl doctor' }];
  }

  drawBanner();
  onRead();
  return count;
}

function drawBanner() {
  const [first, ...others] = problems;
  const more = others.length > 0 ? ` (and ${formatCount(others.length)} more)` : '';
  const banner = /** @type {HTMLElement} */ (byId('problems'));
  banner.hidden = !first;

  // The details after a semicolon are left to the first page, so that the banner stays short on a phone.
  patch(banner, first ? [element('span', {}, first.finding.split('; ')[0]), element('a', { href: '#services' }, `Show${more}`)] : []);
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
    advice ? element('p', {}, ...keepFlagsWhole(advice)) : null,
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
