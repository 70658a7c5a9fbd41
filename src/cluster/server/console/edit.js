// The form that changes the value and the time to live of a key.
//
// A change is only written if the key is still as it was when the form was opened. If it is not, the form shows what
// changed meanwhile, and the user decides.

import {
  COMPARE_FAILED, KEY_NOT_FOUND, isInconclusive, isRenewal, toTtlFields, write, writeIfUnchanged,
} from './api.js';
import { byId, element, setText, showMessage, whenSubmitted } from './dom.js';
import { parseJson, showDifference } from './value.js';

/** What the API sends for bytes that are not UTF-8. */
const REPLACEMENT = '\uFFFD';

export class Editor {
  #mask;
  #actions;
  /** The last node that the user has seen, and whether the user has seen its deletion since. */
  #seen = null;
  #isDeleted = false;
  #wasJson = false;
  #ttlIsOwn = false;
  /** The fields of the last write that may have been applied. */
  #sent = null;

  /**
   * `actions.saved(event)` is called after a change, and `actions.closed()` when the form is to be hidden. After a conflict,
   * `actions.refused()` reads the key again and calls `compare`, because the other write may have made the key secret.
   * `actions.writtenTtl()` returns the TTL with which the key was last written, or else 0.
   */
  constructor(mask, actions) {
    this.#mask = mask;
    this.#actions = actions;
    whenSubmitted(byId('edit'), () => this.#save());
    byId('edit-cancel').addEventListener('click', () => actions.closed());
    byId('edit-ttl').addEventListener('input', () => { this.#ttlIsOwn = true; });
    byId('edit-value').addEventListener('input', () => this.#checkJson());
  }

  /** Fill the form from a node. */
  start(node) {
    this.#see(node);
    this.#wasJson = parseJson(node.value) !== undefined;
    this.#ttlIsOwn = false;
    this.#sent = null;
    byId('edit').classList.remove('edited');
    byId('edit-value').value = this.#mask.start(node.value);
    byId('edit-ttl').value = '';
    showMessage(byId('edit-error'), describeLoss(node.value, this.#readValue()));
    byId('conflict').hidden = true;
    this.tick(node);
    this.#checkJson();
    byId('edit-value').focus();
  }

  /** Show the remaining time, unless the user has entered another one. */
  tick(node) {
    if (this.#ttlIsOwn || byId('edit').hidden) return;
    byId('edit-ttl').value = node.deadline === undefined ? '' : secondsLeft(node);
  }

  /** Show what changed since the user has seen the key; `node` is null if it does not exist any more. */
  compare(node) {
    const seen = this.#isDeleted ? null : this.#seen;
    if (node?.modifiedIndex === seen?.modifiedIndex || isRenewal(seen, node)) {
      byId('conflict').hidden = true;
      return;
    }
    if (this.#isOwnWrite(node)) {
      this.#actions.closed();
      return;
    }

    // A key that is created again starts its TTL anew. The countdown has ended at 1, which would drop the edit at once.
    if (node === null && !this.#ttlIsOwn && this.#seen.ttl !== undefined) {
      byId('edit-ttl').value = Math.max(this.#seen.ttl, this.#actions.writtenTtl());
    }

    const use = (text, action) => element('button', { type: 'button', class: 'quiet', click: action }, text);
    const keep = () => {
      this.#see(node);
      byId('conflict').hidden = true;
      byId('edit').requestSubmit();
    };
    const parts = node === null
      ? [
        element('p', {}, 'This key was deleted or has expired while you were editing it.'),
        use('Create it again', keep),
        use('Discard my change', () => this.#actions.closed()),
      ]
      : [
        element('p', {}, `This key was changed while you were editing it, at index ${node.modifiedIndex}.`),
        showDifference(seen?.value, node.value),
        use('Use the new value', () => this.start(node)),
        use('Replace it with mine', keep),
      ];
    byId('conflict').replaceChildren(...parts);
    byId('conflict').hidden = false;
  }

  /** Whether a node is the result of this form's write, whose response is late or lost. */
  #isOwnWrite(node) {
    const sent = this.#sent;
    if (!node || !sent || sent.value !== this.#readValue()) return false;
    return node.value === sent.value && (node.ttl === undefined) === (sent.ttl === undefined);
  }

  #see(node) {
    this.#seen = node ?? this.#seen;
    this.#isDeleted = node === null;
  }

  #readValue() {
    return this.#mask.resolve(byId('edit-value').value, this.#seen.value);
  }

  #checkJson() {
    const isBroken = this.#wasJson && parseJson(this.#readValue()) === undefined;
    setText(byId('edit-json'), isBroken ? 'This is not valid JSON any more.' : '');
  }

  async #save() {
    const form = { value: this.#readValue(), ...toTtlFields(byId('edit-ttl').value) };
    const error = byId('edit-error');
    showMessage(error, null);
    this.#sent = form;
    try {
      const event = this.#isDeleted
        ? await write('PUT', this.#seen.key, { form, prevExist: 'false' })
        : await writeIfUnchanged('PUT', this.#seen, form);
      this.#actions.saved(event);
    } catch (failure) {
      if (failure.code === COMPARE_FAILED || failure.code === KEY_NOT_FOUND) await this.#readAgain();
      else if (isInconclusive(failure)) showMessage(error, `It is not yet known whether the key was saved: ${failure.message}`);
      else showMessage(error, `The key was not saved: ${failure.message}`);
    }
  }

  async #readAgain() {
    try {
      await this.#actions.refused();
    } catch {
      showMessage(byId('edit-error'), 'The key was changed meanwhile, and cannot be read. Save again.');
    }
  }
}

/** What of a value the form cannot keep; null if it keeps everything. */
function describeLoss(value, shown) {
  if (value.includes(REPLACEMENT)) {
    return `The value has bytes that are not UTF-8, shown as ${REPLACEMENT}. Saving replaces them.`;
  }
  if (value !== shown) return 'The value has carriage returns. Saving removes them.';
  return null;
}

/** The whole seconds until a node expires, at least one. */
const secondsLeft = (node) => Math.max(1, Math.ceil((node.deadline - performance.now()) / 1000));
