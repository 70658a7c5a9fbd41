// The list of the latest changes of the tree. An event has no time and can arrive long after its write, so it shows its index.

import { isRemoval } from './api.js';
import { byId, element } from './dom.js';
import { nameOf, parentOf, toHash } from './paths.js';

/** The longest list. */
export const CHANGES_MAX = 100;

/** The name of an action for people. */
export const describeAction = (action) => ({
  compareAndSwap: 'swap',
  compareAndDelete: 'delete',
}[action] ?? action);

/** Add changes, the latest first. */
export function addChanges(events) {
  const list = byId('changes');
  list.prepend(...events.slice(-CHANGES_MAX).reverse().map(createEntry));
  while (list.children.length > CHANGES_MAX) list.lastChild.remove();
}

function createEntry(event) {
  const { node } = event;
  const directory = parentOf(node.key);
  return createChange(
    node.modifiedIndex,
    describeAction(event.action),
    isRemoval(event),
    { href: toHash(node.key, node.dir), title: node.key },
    element('span', { class: 'above' }, directory === '/' ? '/' : `${directory}/`),
    nameOf(node.key) + (node.dir ? '/' : ''),
  );
}

/** An entry for the change at an index or revision; `link` has the attributes of the link around `name`. */
export function createChange(index, action, removes, link, ...name) {
  return element(
    'li',
    {},
    element('span', { class: 'number' }, String(index)),
    element('span', { class: removes ? 'action removal' : 'action' }, action),
    // A long path is cut at its start; the inner element keeps its own direction.
    element('a', link, element('bdi', { dir: 'ltr' }, ...name)),
  );
}
