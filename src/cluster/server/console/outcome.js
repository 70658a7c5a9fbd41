// @ts-check
// The outcome of a change, the state of each host, and the suspects of a failure, as text.

/**
 * @typedef {{kind: string, id?: number, key?: string, host?: string}} Suspect
 * @typedef {object} Outcome
 * @property {string} kind Every kind other than `in-progress` is final.
 * @property {Suspect[]} [suspects]
 * @property {{kind: string, reason?: string}} [undo] The result of the automatic undo.
 * @property {number} [by] The change that has superseded it.
 * @property {string} [result] What became of a superseded change.
 */

/** @type {Record<string, string>} The states whose word differs from their name in the API. */
const STATE_WORDS = {
  observing: 'unhealthy', halted: 'not changed', unable: 'cannot begin', unchecked: 'not checked',
  'rolling-back': 'rolling back', 'rolled-back': 'rolled back',
};

/** The phases that say what a failure has done to the files of a host. */
export const FAILED_PHASES = ['failed', 'rejected', 'rolling-back', 'rolled-back'];

/**
 * Returns the word for a stage, a phase or the state of a hook. It is that of `HookStage::name`, which etcdctl prints.
 * @type {(state: string) => string}
 */
export const nameState = (state) => (Object.hasOwn(STATE_WORDS, state) ? STATE_WORDS[state] : state);

/** @type {(result: {stage: string, phase?: string}) => string} */
export function nameResult({ stage, phase = '' }) {
  const hasFailed = stage === 'failed' || stage === 'rolling-back';
  return nameState(hasFailed && FAILED_PHASES.includes(phase) ? phase : stage);
}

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
  if (kind === 'untracked-key') return `an unrecorded write in ${key}`;
  if (kind === 'hook-file') return `the hook file on ${host}`;
  return kind;
}
