// @ts-check
// The elements that the lists of the Hosts view share, and their update in place.

import { element } from '../dom.js';

/**
 * @typedef {import('./api.js').Level} Level
 * @typedef {Node | string | null} Content
 * @typedef {object} Place
 * @property {string} list
 * @property {string} [host] The host whose panel is open.
 * @property {string} [before] The ID before which changes are listed.
 * @property {string} [id] The ID of the change whose page replaces the list.
 * @typedef {object} Row
 * @property {string} host The host that its first cell links to.
 * @property {string} [label] The text of that link, if it is not the host's name.
 * @property {Level | 'unknown'} level
 * @property {Content[]} cells The cells after the first.
 * @typedef {{title?: Content[], rows: Row[]}} Group
 * @typedef {{columns: string[], groups: Group[], summary: string}} List
 */

/**
 * Returns the URL of a place.
 * @param {Place} place
 */
export function toHash({ list, ...parameters }) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)).toString();
  return query ? `#${list}?${query}` : `#${list}`;
}

/**
 * Creates a text with the mark of a level. The marks differ in shape, not only in colour.
 * @type {(level: Level | 'unknown', ...content: Content[]) => HTMLElement}
 */
export const createMark = (level, ...content) => element('span', { class: 'mark', 'data-level': level }, ...content);

/**
 * Creates one line for each content; nothing for none.
 * @param {Content[]} lines
 */
export const createLines = (lines) => (lines.length > 0 ? element('ul', {}, ...lines.map((line) => element('li', {}, line))) : null);

/** @type {(columns: string[]) => HTMLElement} */
export const createHead = (columns) => element('thead', {}, element('tr', {}, ...columns.map((title) => element('th', { scope: 'col' }, title))));

/**
 * Creates the cells of a row after its heading.
 * @type {(columns: string[], cells: (Content | undefined)[]) => HTMLElement[]}
 */
export const createCells = (columns, cells) => cells.map((cell, index) => element('td', { 'data-column': columns[index + 1] }, cell || null));

/** @type {<T extends {level: string}>(subjects: T[]) => T[]} */
export const sortByLevel = (subjects) => ['problem', 'warning', 'ok'].flatMap((level) => subjects.filter((subject) => subject.level === level));

/**
 * Creates the table of a list.
 * @type {(list: List, place: Place) => HTMLElement}
 */
export function createTable({ columns, groups }, place) {
  /** @param {Row} row */
  const createRow = ({ host, label, level, cells }) => element(
    'tr',
    { 'data-host': host, 'aria-current': host === place.host ? 'true' : null },
    element('th', { scope: 'row' }, createMark(level, element('a', { href: toHash({ ...place, host }) }, label ?? host))),
    ...createCells(columns, cells),
  );
  return element(
    'table',
    {},
    createHead(columns),
    ...groups.map(({ title, rows }) => element(
      'tbody',
      {},
      title && element('tr', { class: 'group' }, element('th', { scope: 'rowgroup', colspan: columns.length }, ...title)),
      ...rows.map(createRow),
    )),
  );
}

/**
 * Replaces the children of an element, but keeps the nodes that are equal, and with them the focus and the selection.
 * @type {(parent: Element, children: Node[]) => void}
 */
export function patch(parent, children) {
  children.forEach((next, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(next);
    else if (old.isEqualNode(next)) return;
    else if (old instanceof Element && next instanceof Element && old.tagName === next.tagName) {
      // The user's choice stays while the element is about the same subject.
      if (old instanceof HTMLDetailsElement && old.dataset.subject === next.getAttribute('data-subject')) next.toggleAttribute('open', old.open);
      old.getAttributeNames().filter((name) => !next.hasAttribute(name)).forEach((name) => old.removeAttribute(name));
      for (const { name, value } of next.attributes) old.setAttribute(name, value);
      patch(old, [...next.childNodes]);
    } else old.replaceWith(next);
  });
  while (parent.childNodes.length > children.length) parent.lastChild?.remove();
}
