// @ts-check
// The outcome of a change, and the suspects of a failure, as text.

/**
 * @typedef {{kind: string, id?: number, key?: string, host?: string}} Suspect
 * @typedef {object} Outcome
 * @property {string} kind Every kind other than `in-progress` is final.
 * @property {Suspect[]} [suspects]
 * @property {{kind: string, reason?: string}} [undo] The result of the automatic undo.
 * @property {number} [by] The change that has superseded it.
 */

/**
 * Describes what has become of a change. The text is empty if no hook watches its keys.
 * @type {(change: {id: number, outcome?: Outcome, exceptOn?: string[], undoneBy?: number}) => string}
 */
export function describeOutcome({ id, outcome, exceptOn, undoneBy }) {
  if (!outcome) return '';
  if (exceptOn) return `in force except on ${exceptOn.join(', ')}`;

  const parts = [outcome.by ? `superseded by change ${outcome.by}` : outcome.kind.replace('-', ' ')];

  if (undoneBy) parts.push(`undone by change ${undoneBy}`);
  else if (outcome.undo?.reason) parts.push(`not undone because ${outcome.undo.reason}`);

  if (outcome.suspects?.some((suspect) => suspect.id !== id)) parts.push(`suspects: ${describeSuspects(outcome.suspects)}`);
  return parts.join('; ');
}

/** @param {Suspect[]} suspects */
export const describeSuspects = (suspects) => suspects.map(describeSuspect).join(', ');

/** @param {Suspect} suspect */
function describeSuspect({ kind, id, key, host }) {
  if (kind === 'change') return `change ${id}`;
  if (kind === 'untracked-key') return `an untracked key in ${key}`;
  if (kind === 'hook-file') return `the hook file on ${host}`;
  return kind;
}
