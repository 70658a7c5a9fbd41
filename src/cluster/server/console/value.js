// Values as text, as JSON, and as the difference between two of them.

import { element } from './dom.js';

/** Above this length a value is shown without colours. */
const COLOURED_MAX = 200_000;

/** Above this product of the numbers of lines, two values are not compared line by line. */
const COMPARED_MAX = 1_000_000;

/** The object or array that a value is as JSON; undefined if it is neither. */
export function parseJson(text) {
  if (!/^\s*[[{]/.test(text)) return undefined;
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** Show a value, as indented JSON if `asJson`. Numbers and strings appear as they were written. */
export function showValue(target, text, asJson) {
  const shown = asJson ? indent(text) : text;
  if (!asJson || shown.length > COLOURED_MAX) {
    target.textContent = shown;
    return;
  }
  const token = /("(?:[^"\\]|\\.)*")(\s*:)?|-?\d[\d.eE+-]*|true|false|null/g;
  const parts = [];
  let end = 0;
  for (const match of shown.matchAll(token)) {
    const [whole, string, colon] = match;
    const kind = colon ? 'name' : string ? 'string' : 'literal';
    parts.push(shown.slice(end, match.index), element('span', { class: kind }, string ?? whole), colon ?? '');
    end = match.index + whole.length;
  }
  target.replaceChildren(...parts, shown.slice(end));
}

/**
 * Indent JSON without parsing its numbers: those above 2^53 would change. `text` is valid JSON.
 */
function indent(text) {
  let depth = 0;
  let shown = '';
  const line = () => `\n${'  '.repeat(depth)}`;
  for (const [token] of text.matchAll(/"(?:[^"\\]|\\.)*"|[{[]\s*[}\]]|[{}[\],:]|[^\s{}[\],:"]+/g)) {
    if (token === '{' || token === '[') {
      depth += 1;
      shown += token + line();
    } else if (token === '}' || token === ']') {
      depth -= 1;
      shown += line() + token;
    } else if (token === ',') shown += token + line();
    else if (token === ':') shown += ': ';
    else shown += token.length > 1 && /^[{[]/.test(token) ? token.replace(/\s/g, '') : token;
  }
  return shown;
}

/** The difference between two values, line by line; undefined is no value. JSON is indented first. */
export function showDifference(before, after) {
  if (before === after) return element('p', { class: 'hint' }, 'The value did not change.');
  const isJson = [before, after].every((text) => text === undefined || parseJson(text) !== undefined);
  const toLines = (text) => (text === undefined ? [] : (isJson ? indent(text) : text).split('\n'));
  const [old, current] = [before, after].map(toLines);
  const lines = compareLines(old, current).map(([kind, text]) => {
    const sign = { removed: '−', added: '+', same: ' ' }[kind];
    return element('span', { class: kind }, `${sign} ${text}\n`);
  });
  return element('pre', { class: 'difference', tabindex: '0' }, ...lines);
}

/** Pairs of 'same', 'removed' or 'added', and a line; of equal lines at both ends, only two stay. */
export function compareLines(old, current) {
  let start = 0;
  while (start < old.length && start < current.length && old[start] === current[start]) start += 1;
  let [oldEnd, currentEnd] = [old.length, current.length];
  while (oldEnd > start && currentEnd > start && old[oldEnd - 1] === current[currentEnd - 1]) {
    oldEnd -= 1;
    currentEnd -= 1;
  }
  const same = (line) => ['same', line];
  return [
    ...old.slice(Math.max(0, start - 2), start).map(same),
    ...compareMiddle(old.slice(start, oldEnd), current.slice(start, currentEnd)),
    ...old.slice(oldEnd, oldEnd + 2).map(same),
  ];
}

function compareMiddle(old, current) {
  const removed = (line) => ['removed', line];
  const added = (line) => ['added', line];
  if (old.length * current.length > COMPARED_MAX) return [...old.map(removed), ...current.map(added)];
  // lengths[i][j]: the longest common subsequence of old from i and current from j.
  const lengths = Array.from({ length: old.length + 1 }, () => new Uint32Array(current.length + 1));
  for (let i = old.length - 1; i >= 0; i -= 1) {
    for (let j = current.length - 1; j >= 0; j -= 1) {
      lengths[i][j] = old[i] === current[j]
        ? lengths[i + 1][j + 1] + 1
        : Math.max(lengths[i + 1][j], lengths[i][j + 1]);
    }
  }
  const lines = [];
  let [i, j] = [0, 0];
  while (i < old.length && j < current.length) {
    if (old[i] === current[j]) {
      lines.push(['same', old[i]]);
      i += 1;
      j += 1;
    } else if (lengths[i + 1][j] >= lengths[i][j + 1]) {
      lines.push(removed(old[i]));
      i += 1;
    } else {
      lines.push(added(current[j]));
      j += 1;
    }
  }
  return [...lines, ...old.slice(i).map(removed), ...current.slice(j).map(added)];
}
