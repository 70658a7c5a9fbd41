// @ts-check
// Creating, changing and deleting a key. Each write is guarded by the revision of the key that the user has seen.

import { isInconclusive } from '../api.js';
import { ask, describeDeletion } from '../dialogs.js';
import { element, showMessage, whenSubmitted } from '../dom.js';
import { showDifference } from '../value.js';
import { messageOf, writeKey } from './api.js';
import { fromEscaped, fromText, toDisplay, toEscaped, toText } from './bytes.js';
import { input, part, typed } from './elements.js';
import { formatLease, parseLease } from './place.js';

/** @typedef {import('./api.js').KeyValue} KeyValue */

/** The fields for a value and a lease, in the dialog `create` or the form `edit`. */
class Fields {
  /** @param {'create' | 'edit'} form */
  constructor(form) {
    this.value = typed(`${form}-value`, HTMLTextAreaElement);
    this.escaped = input(`${form}-escaped`);
    this.lease = input(`${form}-lease`);
    // The switch changes the notation, never the bytes.
    this.escaped.addEventListener('change', () => {
      const wantsEscapes = this.escaped.checked;
      this.escaped.checked = !wantsEscapes;
      try {
        this.#showValue(this.#readValue(), wantsEscapes);
        const isRefused = this.escaped.checked !== wantsEscapes;
        showMessage(part(`${form}-error`), isRefused ? 'This value is not text, so it needs escapes.' : null);
      } catch (error) {
        showMessage(part(`${form}-error`), messageOf(error));
      }
    });
  }

  /** @param {{value: string, lease: bigint}} key */
  show({ value, lease }) {
    this.#showValue(value, false);
    this.lease.value = formatLease(lease);
  }

  /** Returns the value and the lease; throws if one is malformed. */
  read() {
    return { value: this.#readValue(), lease: parseLease(this.lease.value) };
  }

  /** @type {(value: string, wantsEscapes: boolean) => void} */
  #showValue(value, wantsEscapes) {
    const text = wantsEscapes ? null : toText(value);
    this.escaped.checked = text === null;
    this.value.value = text ?? toEscaped(value, '\n');
  }

  #readValue() {
    return (this.escaped.checked ? fromEscaped : fromText)(this.value.value);
  }
}

const newFields = new Fields('create');

/**
 * Asks for a new key and creates it. Returns the key, or nothing if the user cancelled.
 * @param {string} prefix
 */
export async function createKey(prefix) {
  let key = '';
  input('create-key').value = toEscaped(prefix);
  newFields.show({ value: '', lease: 0n });
  const isCreated = await ask('v3-create', async () => {
    key = fromEscaped(input('create-key').value);
    if (!(await writeKey(key, null, newFields.read())).isWritten) throw new Error('This key exists already.');
  });
  return isCreated ? key : '';
}

/**
 * Deletes a key after a confirmation. Returns whether it is gone.
 * @param {KeyValue} shown
 * @returns {Promise<boolean>}
 */
export function deleteKey(shown) {
  let seen = shown;
  describeDeletion('Delete key', toEscaped(shown.key));
  return ask('delete', async () => {
    const { current } = await writeKey(shown.key, seen, null);
    if (!current) return;
    seen = current;
    throw new Error(`The key was changed meanwhile, at revision ${current.modified}. Delete it nevertheless?`);
  });
}

/** The form that changes a key. */
export class Editor {
  #fields = new Fields('edit');
  #key = '';
  /** @type {KeyValue | null} */
  #seen = null;
  /** The last value that the key was seen with, even if it has been deleted since. */
  #presentValue = '';
  /** @type {{value: string, lease: bigint} | null} The last write, until the form is edited again. */
  #sent = null;
  #mask;
  #close;
  #reload;

  /**
   * @param {import('../secrets.js').FormMask} mask
   * @param {() => void} close Called when the form is saved or cancelled.
   * @param {() => void} reload Reads the key after a conflict, and calls `compare`. The other write may have made the key secret.
   */
  constructor(mask, close, reload) {
    this.#mask = mask;
    this.#close = close;
    this.#reload = reload;
    whenSubmitted(part('edit'), () => this.#save());
    part('edit').addEventListener('input', () => { this.#sent = null; });
    part('edit-cancel').addEventListener('click', close);
  }

  /**
   * Fills the form from a key.
   * @param {KeyValue} current
   */
  start(current) {
    this.#key = current.key;
    this.#sent = null;
    part('edit').classList.remove('edited');
    this.#see(current);
    this.#fields.show({ value: this.#mask.start(current.value), lease: current.lease });
    showMessage(part('edit-error'), null);
    this.#fields.value.focus();
  }

  /**
   * Shows what changed since the user has seen the key.
   * @param {KeyValue | null} current
   */
  compare(current) {
    const revision = String(current?.modified ?? 0);
    const conflict = part('conflict');
    const isShown = !conflict.hidden && conflict.dataset.revision === revision;
    if (isShown || current?.modified === this.#seen?.modified) return;

    // This is the form's own write, whose response is late or lost.
    if (current && current.value === this.#sent?.value && current.lease === this.#sent.lease) {
      this.#close();
      return;
    }

    const overwrite = () => {
      this.#see(current);
      typed('edit', HTMLFormElement).requestSubmit();
    };
    /** @type {(text: string, click: () => void) => HTMLElement} */
    const button = (text, click) => element('button', { type: 'button', class: 'quiet', click }, text);
    conflict.replaceChildren(...(current
      ? [
        element('p', {}, `This key was changed while you were editing it, at revision ${revision}.`),
        showDifference(this.#seen ? toDisplay(this.#seen.value) : undefined, toDisplay(current.value)),
        button('Use the new value', () => this.start(current)),
        button('Replace it with mine', overwrite),
      ]
      : [
        element('p', {}, 'This key was deleted or has expired while you were editing it.'),
        button('Create it again', overwrite),
        button('Discard my change', this.#close),
      ]));
    conflict.dataset.revision = revision;
    conflict.hidden = false;
  }

  /** @param {KeyValue | null} current */
  #see(current) {
    // A lease that the user has not touched follows the key.
    const { lease } = this.#fields;
    if (current && lease.value === formatLease(this.#seen?.lease ?? 0n)) lease.value = formatLease(current.lease);
    this.#seen = current;
    this.#presentValue = current?.value ?? this.#presentValue;
    part('conflict').hidden = true;
  }

  async #save() {
    showMessage(part('edit-error'), null);
    const key = this.#key;
    try {
      const { value, lease } = this.#fields.read();
      this.#sent = { value: this.#mask.resolve(value, this.#presentValue), lease };
      const { isWritten } = await writeKey(key, this.#seen, this.#sent);
      if (key !== this.#key) return;
      if (isWritten) this.#close();
      else this.#reload();
    } catch (error) {
      const result = isInconclusive(error) ? 'It is not yet known whether the key was saved' : 'Not saved';
      showMessage(part('edit-error'), `${result}: ${messageOf(error)}`);
    }
  }
}
