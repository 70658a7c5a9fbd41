// @ts-check
// One key or one lease, beside the list.

import { element, formatBytes, formatCount, formatSeconds, setText } from '../dom.js';
import { remaining } from '../listing.js';
import { RecordedChanges } from '../recorded.js';
import { SecretSwitch, isSecret, readSecretMarks } from '../secrets.js';
import { parseJson, showValue } from '../value.js';
import { readLease, readRange } from './api.js';
import { toEscaped, toText } from './bytes.js';
import { Editor, deleteKey } from './edit.js';
import { part } from './elements.js';
import { History } from './history.js';
import { formatLease, toHash } from './place.js';

/** The number of a lease's keys that are listed. */
const KEYS_MAX = 500;

export class Panel {
  /** @type {import('./place.js').Place} */
  #place = { list: 'keys' };
  /** @type {import('./api.js').KeyValue | null} */
  #current = null;
  /** @type {import('./api.js').Lease | null} */
  #lease = null;
  #canEdit = false;
  #requests = 0;
  #editor;
  #history;
  #recorded = new RecordedChanges('v3');
  #secret = new SecretSwitch(part('key'));
  #actions;

  /** @param {{changed: () => void, closed: () => void}} actions */
  constructor(actions) {
    this.#actions = actions;
    const close = () => {
      this.#showForm(false);
      actions.changed();
    };
    this.#editor = new Editor(this.#secret.form, close, actions.changed);
    this.#history = new History(actions.changed);
    part('key-edit').addEventListener('click', () => this.edit());
    part('key-delete').addEventListener('click', () => this.delete());
    part('key-close').addEventListener('click', actions.closed);
  }

  /** @param {boolean} canEdit */
  set canEdit(canEdit) {
    this.#canEdit = canEdit;
    this.#showForm(!part('edit').hidden);
  }

  /**
   * Hides the panel until `load` has read the key or the lease of another place.
   * @param {import('./place.js').Place} place
   */
  reset(place) {
    this.#place = place;
    this.#current = null;
    this.#requests += 1;
    this.#showForm(false);
    this.#secret.reset();
    this.#history.reset(place.key ?? '');
    this.#recorded.reset(place.key ?? '');
    part('key').hidden = true;
  }

  /** Reads and shows the key or the lease, if the place names one. */
  async load() {
    const { key, lease: named } = this.#place;
    if (!key && !named) return;
    this.#requests += 1;
    const request = this.#requests;
    const found = key ? await readRange({ from: key, to: '' }, { limit: 1 }) : null;
    const current = found?.keys[0] ?? null;
    const id = key ? current?.lease : named;
    // A lease is read through the leader; without one, the key is still shown.
    const lease = id ? await readLease(id, !key).catch((error) => (key ? null : Promise.reject(error))) : null;
    if (key) await readSecretMarks();
    if (request !== this.#requests) return;
    this.#secret.update(key ? isSecret('v3', key, current?.value) : false);
    const isSame = !part('key').hidden && current?.modified === this.#current?.modified;
    [this.#current, this.#lease] = [current, lease];
    setText(part('key-name'), key ? toEscaped(key) : `Lease ${formatLease(named ?? 0n)}`);
    this.#drawFacts();
    if (!key) this.#drawKeys();
    else if (!isSame) this.#drawValue();
    if (!part('edit').hidden) this.#editor.compare(current);
    this.#showForm(!part('edit').hidden);
    part('key').hidden = false;
    document.body.dataset.key = 'open';
    if (!isSame) this.#recorded.load();
    if (found) this.#history.load(found.revision);
  }

  /** Draws the remaining time again, and masks a key that has become secret. */
  tick() {
    if (this.#place.key) this.#secret.update(isSecret('v3', this.#place.key, this.#current?.value));
    const shown = document.getElementById('v3-key-ttl');
    if (shown && this.#lease) setText(shown, remaining(this.#lease));
  }

  /** Opens the form for the key. */
  edit() {
    if (!this.#canEdit || !this.#current || !part('edit').hidden) return;
    this.#showForm(true);
    this.#editor.start(this.#current);
  }

  /** Deletes the key after a confirmation. */
  async delete() {
    if (this.#canEdit && this.#current && await deleteKey(this.#current)) this.#actions.closed();
  }

  /** @param {boolean} isEditing */
  #showForm(isEditing) {
    part('edit').hidden = !isEditing;
    part('key-view').hidden = isEditing;
    part('key-actions').hidden = isEditing || !this.#canEdit || !this.#current;
  }

  #drawFacts() {
    const [current, lease] = [this.#current, this.#lease];
    /** @type {[string, string | HTMLElement][]} */
    const facts = [];
    if (current) {
      facts.push(['Modified', formatCount(current.modified)], ['Created', formatCount(current.created)]);
      facts.push(['Version', formatCount(current.version)], ['Size', formatBytes(current.value.length)]);
    }
    if (current?.lease) {
      const href = toHash({ list: 'leases', lease: current.lease });
      facts.push(['Lease', element('a', { href, class: 'code' }, formatLease(current.lease))]);
    }
    if (lease) {
      facts.push(['Expires in', element('span', { id: 'v3-key-ttl' }, remaining(lease))]);
      facts.push(['Granted', formatSeconds(Number(lease.granted))]);
    }
    part('key-facts').replaceChildren(...facts.map(([name, fact]) => (
      element('div', {}, element('dt', {}, name), element('dd', {}, fact)))));
  }

  #drawValue() {
    const value = this.#current?.value ?? '';
    const text = toText(value);
    this.#drawHead(text === null ? 'Value, with escapes' : 'Value', value === '');
    if (value === '') setText(part('key-value'), this.#current ? 'The value is empty.' : 'This key does not exist.');
    else showValue(part('key-value'), text ?? toEscaped(value, '\n'), parseJson(text ?? '') !== undefined);
  }

  #drawKeys() {
    const keys = this.#lease?.keys ?? [];
    this.#drawHead('Keys', keys.length === 0);
    const lines = keys.slice(0, KEYS_MAX).flatMap((key) => (
      [element('a', { href: toHash({ list: 'leases', key }) }, toEscaped(key)), '\n']));
    if (keys.length > KEYS_MAX) lines.push(`and ${formatCount(keys.length - KEYS_MAX)} more`);
    if (!this.#lease) lines.push('This lease does not exist, or has ended.');
    else if (keys.length === 0) lines.push(this.#lease.keys ? 'The lease has no keys.' : 'You may not read all of its keys.');
    part('key-value').replaceChildren(...lines);
  }

  /** @type {(title: string, isAbsent: boolean) => void} */
  #drawHead(title, isAbsent) {
    setText(part('key-title'), title);
    part('key-value').classList.toggle('absent', isAbsent);
  }
}
