// @ts-check
// Masks the values of secret keys against onlookers. The user's role decides what the page can read.

import { send } from './api.js';
import { element, setText } from './dom.js';
import { fromText } from './v3/bytes.js';

export const MASK = '••••••••';

/** The time limit of a request, in milliseconds. */
const TIMEOUT = 10_000;

/** @type {{v2: string[], v3: string[]} | null} The secret keys and prefixes. Null masks all values. */
let marks = null;

let lastRequest = Promise.resolve();

/** Whether the last request has yet to be sent, so that further callers can share it. */
let isQueued = false;

/**
 * Reads which keys are secret. Call it between reading values and showing them, because a write can add a mark.
 *
 * One request runs at a time. Otherwise, a late response could remove a new mark, or let an old value replace a new one.
 */
export function readSecretMarks() {
  if (!isQueued) lastRequest = lastRequest.then(requestMarks);
  isQueued = true;
  return lastRequest;
}

async function requestMarks() {
  isQueued = false;
  try {
    const { v2, v3 } = await (await send('secrets', { signal: AbortSignal.timeout(TIMEOUT) })).json();
    marks = { v2, v3: v3.map(fromText) };
  } catch {
    marks = null;
  }
}

/**
 * Returns whether a value is secret, by the rule of `secrecy.rs`.
 *
 * @type {(api: 'v2' | 'v3', key: string, value?: string) => boolean}
 */
export const isSecret = (api, key, value = '') => /^\/?secrets(?:\/|$)/u.test(key)
  || /PRIVATE KEY(?: BLOCK)?-----/u.test(value)
  || (marks?.[api].some((mark) => `${key}/`.startsWith(`${mark}/`)) ?? true);

/** Returns whether any key is secret, or the marks are unknown. */
export const hasSecrets = () => !marks || marks.v2.length + marks.v3.length > 0;

/** Returns a text that changes whenever a key becomes secret. */
export const identifyMarks = () => JSON.stringify(marks);

/** The button that shows and hides the values in the panel of a secret key. */
export class SecretSwitch {
  #panel;
  #isSecret = false;
  #isShown = false;
  #button = element('button', { type: 'button', class: 'reveal', click: () => this.#show(!this.#isShown) });

  /** @param {HTMLElement} panel */
  constructor(panel) {
    this.#panel = panel;
    panel.querySelector('.view-head')?.append(this.#button);

    const createMask = () => element('p', { class: 'mask hint' }, `${MASK} This value is secret.`);
    panel.querySelector('.value')?.after(createMask());

    // The form replaces the value and its button, so it needs a button of its own.
    const formMask = createMask();
    formMask.append(element('button', { type: 'button', click: () => this.#show(true) }, 'Show'));
    panel.querySelector('textarea')?.after(formMask);
  }

  /** @param {boolean} isSecretKey */
  update(isSecretKey) {
    this.#isSecret = isSecretKey;
    this.#show(this.#isShown);
  }

  /** Masks the values again, before the panel shows another key. */
  reset() {
    this.#show(false);
  }

  /** @param {boolean} isShown */
  #show(isShown) {
    this.#isShown = isShown;
    this.#panel.classList.toggle('masked', this.#isSecret && !isShown);
    this.#button.hidden = !this.#isSecret;
    setText(this.#button, isShown ? 'Hide' : 'Show');
  }
}
