// @ts-check
// The output of a failed step, in a box that opens at the error.

import { element } from '../dom.js';
import { hasSecrets } from '../secrets.js';

export const OUTPUT_WITHHELD = 'Its output needs permission: root can read it and, with "show-output: readers", so can those who may read all keys of the hook.';

const ERROR = /error|exception|fatal|panic|emerg|cannot|can't|invalid|denied|no such|no module|not found|fail/i;

/** systemd reports that a service has failed, but not why. */
const OF_SYSTEMD = /systemd\[1\]|Failed with result|Main process exited|Failed to start/;

/** @type {WeakMap<Element, string | null>} The text with which each box was scrolled. */
const scrolled = new WeakMap();

/**
 * Creates the box, and marks the last line that looks like an error.
 *
 * The box is folded if any key is secret. The member masks only present values, so an output can still quote one that
 * was undone or replaced. Any secret counts, because a report does not list all keys that its hook reads.
 * @type {(output: string) => HTMLElement}
 */
export function createLog(output) {
  const lines = output.split(/(?<=\n)/);
  const error = lines.map((line) => ERROR.test(line) && !OF_SYSTEMD.test(line)).lastIndexOf(true);
  const content = lines.map((line, index) => (index === error ? element('mark', {}, line) : line));
  const log = element('pre', { class: 'value log', tabindex: '0' }, ...content);
  if (!hasSecrets()) return log;

  const summary = element('summary', {}, 'Show the output, which may quote a secret');
  return element('details', { class: 'fold', 'data-subject': output }, summary, log);
}

/** Scrolls each new box to its error, or else to its end. Other boxes stay where the user has left them. */
export function scrollLogs() {
  for (const log of document.querySelectorAll('.log')) {
    if (log.clientHeight === 0 || scrolled.get(log) === log.textContent) continue;
    scrolled.set(log, log.textContent);

    const error = log.querySelector('mark');
    log.scrollTop = error ? error.offsetTop - log.clientHeight / 2 : log.scrollHeight;
  }
}
