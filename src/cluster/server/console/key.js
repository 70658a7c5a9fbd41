// One key: its value, its facts and its history. Editing is in edit.js.

import { KEY_NOT_FOUND, isRemoval, isRenewal, read } from './api.js';
import {
  byId, element, formatBytes, formatCount, setText,
} from './dom.js';
import { Editor } from './edit.js';
import { History } from './history.js';
import { patch } from './hosts/elements.js';
import { remaining } from './listing.js';
import { isBelow, toHash } from './paths.js';
import { RecordedChanges } from './recorded.js';
import { SecretSwitch, isSecret, readSecretMarks } from './secrets.js';
import { fromText } from './v3/bytes.js';
import { parseJson, showValue } from './value.js';

export class KeyPanel {
  #key = null;
  #node = null;
  /** The index of the tree when the key was last read. */
  #index = 0;
  #asJson = true;
  #canEdit = false;
  #history = new History();
  #recorded = new RecordedChanges('v2');
  #secret = new SecretSwitch(byId('key'));
  #editor = new Editor(this.#secret.form, {
    saved: (event) => {
      // The user may have opened another key during the request.
      if (event.node.key !== this.#key) return;
      this.#showForm(false);
      if (event.node.modifiedIndex > (this.#node?.modifiedIndex ?? 0)) this.#update(event.node);
    },
    closed: () => this.#showForm(false),
    writtenTtl: () => this.#history.writtenTtl,
    refused: async () => {
      await this.reload();
      // Announce the conflict again, even if the form already shows it.
      if (!byId('edit').hidden) this.#editor.compare(this.#node);
    },
  });
  #findFirstToExpire;

  /** `findFirstToExpire(node)` returns the node whose TTL ends a key: its own, or that of a directory above it. */
  constructor(findFirstToExpire) {
    this.#findFirstToExpire = findFirstToExpire;
    byId('key-edit').addEventListener('click', () => this.edit());
    for (const [id, asJson] of [['as-json', true], ['as-text', false]]) {
      byId(id).addEventListener('click', () => {
        this.#asJson = asJson;
        this.#draw();
      });
    }
  }

  /** The key that is shown, or null. */
  get key() {
    return this.#key;
  }

  /** Its node as last seen; null if it does not exist. */
  get node() {
    return this.#node;
  }

  /** Whether the key may have changed by `index` without an event: it may be hidden, or its TTL may have been renewed. */
  isBehind(index) {
    return !byId('key').hidden && this.#index < index;
  }

  /** Whether keys can be changed here. */
  set canEdit(canEdit) {
    this.#canEdit = canEdit;
    this.#drawActions();
  }

  /** Show a key; a directory is opened in the listing instead. */
  async open(key) {
    if (key === this.#key) return;

    // Hide the previous key at once, but keep its column.
    byId('key').hidden = true;
    this.#node = null;
    this.#key = key;
    this.#secret.reset();
    this.#recorded.reset(fromText(key));
    this.#showForm(false);
    const found = await read(key).catch((error) => {
      if (error.code === KEY_NOT_FOUND) return { node: null, index: error.index };
      if (key === this.#key) this.close();
      throw error;
    });
    await readSecretMarks();
    if (key !== this.#key) return;
    if (found.node?.dir) {
      this.close();
      window.location.replace(toHash(key, true));
      return;
    }
    this.#asJson = true;
    this.#index = found.index;
    // The stream may have delivered a later version during the requests.
    const isOutdated = this.#node?.key === key && this.#node.modifiedIndex > (found.node?.modifiedIndex ?? 0);
    this.#update(isOutdated ? this.#node : found.node);
    byId('key').hidden = false;
    document.body.dataset.key = 'open';
    this.#history.load(key, found.node?.modifiedIndex);
  }

  /** Read the key again: after the stream was interrupted, or for a change that it does not include. */
  async reload() {
    const [key, shown] = [this.#key, this.#node];
    if (!key) return;
    const found = await read(key).catch((error) => {
      if (error.code === KEY_NOT_FOUND) return { node: null, index: error.index };
      if (error.status === 401 && key === this.#key) this.close();
      throw error;
    });
    await readSecretMarks();

    // An event that has arrived during the requests may be newer than the response.
    if (key !== this.#key || shown !== this.#node) return;
    this.#index = found.index;

    const node = found.node?.dir ? null : found.node;
    if (node?.modifiedIndex === shown?.modifiedIndex) return;
    if (isRenewal(shown, node)) {
      // Leave the value and the history as they are, because the user may have selected or unfolded something.
      this.#node = node;
      this.#drawFacts();
    } else {
      this.#update(node);
      this.#history.load(key, node?.modifiedIndex);
    }
  }

  /** Show no key. */
  close() {
    this.#key = null;
    this.#recorded.reset('');
    this.#node = null;
    this.#showForm(false);
    byId('key').hidden = true;
    delete document.body.dataset.key;
  }

  /** Apply changes of the tree. */
  apply(events) {
    if (!this.#key) return;
    const own = events.filter((event) => event.node.key === this.#key
      || (isRemoval(event) && isBelow(this.#key, event.node.key)));
    if (own.length === 0) return;
    this.#history.add(own);
    const last = own.at(-1);
    if (last.node.modifiedIndex > (this.#node?.modifiedIndex ?? 0)) {
      this.#update(isRemoval(last) ? null : last.node);
    }
  }

  /** Draw the remaining time again, and mask a key that has become secret. */
  tick() {
    if (!this.#key) return;
    this.#secret.update(isSecret('v2', this.#key, this.#node?.value));
    if (!this.#node) return;
    this.#drawFacts();
    this.#editor.tick(this.#node);
  }

  /** Edit the key. */
  edit() {
    if (!this.#canEdit || !this.#node || !byId('edit').hidden) return;
    this.#showForm(true);
    this.#editor.start(this.#node);
  }

  #showForm(isEditing) {
    byId('edit').hidden = !isEditing;
    byId('key-view').hidden = isEditing;
    this.#drawActions();
  }

  #update(node) {
    // A directory may have taken the name of the key.
    this.#node = node?.dir ? null : node;
    this.#recorded.load();
    if (!byId('edit').hidden) this.#editor.compare(this.#node);
    this.#draw();
  }

  #draw() {
    const node = this.#node;
    setText(byId('key-name'), this.#key);
    byId('key-name').title = this.#key;
    this.#secret.update(isSecret('v2', this.#key, node?.value));
    const value = node?.value ?? '';
    const isJson = parseJson(value) !== undefined;
    byId('key-forms').hidden = !isJson;
    byId('as-json').setAttribute('aria-pressed', this.#asJson);
    byId('as-text').setAttribute('aria-pressed', !this.#asJson);
    const target = byId('key-value');
    target.classList.toggle('absent', value === '');
    if (value !== '') showValue(target, value, isJson && this.#asJson);
    else target.textContent = node ? 'The value is empty.' : 'This key does not exist.';
    this.#drawFacts();
    this.#drawActions();
  }

  #drawFacts() {
    const node = this.#node;
    const facts = [];
    const add = (name, text, attributes = {}) => {
      facts.push(element('div', {}, element('dt', {}, name), element('dd', attributes, text)));
    };
    if (node) {
      add('Modified', formatCount(node.modifiedIndex));
      add('Created', formatCount(node.createdIndex));
      add('Size', formatBytes(new TextEncoder().encode(node.value).length));

      const first = this.#findFirstToExpire(node);
      if (first.deadline !== undefined) {
        add('Expires in', remaining(first), { id: 'key-ttl', title: new Date(first.expiration).toLocaleString() });
      }
      if (first !== node) add('With the directory', element('a', { href: toHash(first.key, true), class: 'code' }, first.key));
    }
    patch(byId('key-facts'), facts);
  }

  #drawActions() {
    byId('key-actions').hidden = !this.#canEdit || !this.#node || !byId('edit').hidden;
  }
}
