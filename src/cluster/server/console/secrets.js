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
    this.form = new FormMask(/** @type {HTMLFormElement} */ (panel.querySelector('form')));
    panel.querySelector('.view-head')?.append(this.#button);
    panel.querySelector('.value')?.after(element('p', { class: 'mask hint' }, `${MASK} This value is secret.`));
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
    const isMasked = this.#isSecret && !isShown;
    this.#isShown = isShown;
    this.#panel.classList.toggle('masked', isMasked);
    this.#button.hidden = !this.#isSecret;
    setText(this.#button, isShown ? 'Hide' : 'Show');
    if (isMasked) this.form.enable();
  }
}

/**
 * The mask of a form, which makes the field for the value work like a password field.
 *
 * That field stays a text area, because a password field would drop the line breaks of a pasted private key.
 */
export class FormMask {
  #form;
  #isEnabled = false;
  #isShown = false;
  #button = element('button', { type: 'button', click: () => this.#show(!this.#isShown) });

  /** @param {HTMLFormElement} form */
  constructor(form) {
    this.#form = form;
    const field = /** @type {HTMLTextAreaElement} */ (form.querySelector('textarea'));
    const hint = 'This value is secret. Enter a new one, or leave the field empty to keep it.';
    field.after(element('p', { class: 'mask hint' }, hint, this.#button));

    // Enter would otherwise add a line break that the user cannot see.
    field.addEventListener('keydown', (event) => {
      if (event.key !== 'Enter' || !this.#isEnabled || this.#isShown) return;
      event.preventDefault();
      form.requestSubmit();
    });
  }

  /**
   * Begins an edit, and returns the value that the field starts with.
   * @param {string} present
   */
  start(present) {
    this.#isEnabled = this.#form.closest('.masked') !== null;
    this.#show(false);
    return this.#isEnabled ? '' : present;
  }

  /** Masks the form until the next edit, even if its key stops being secret, as a private key does when it is deleted. */
  enable() {
    this.#isEnabled = true;
    this.#show(this.#isShown);
  }

  /**
   * Returns the value to save.
   * @type {(entered: string, present: string) => string}
   */
  resolve(entered, present) {
    return this.#isEnabled && entered === '' ? present : entered;
  }

  /** @param {boolean} isShown */
  #show(isShown) {
    this.#isShown = isShown;
    this.#form.classList.toggle('secret', this.#isEnabled);
    this.#form.classList.toggle('shown', isShown);
    setText(this.#button, isShown ? 'Hide' : 'Show');
  }
}
