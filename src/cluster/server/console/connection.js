// @ts-check
// Says whether the page is current: in a word beside the member's name, and in a banner if that member is silent.

import { consoleUrl } from './cluster.js';
import { byId, element, separate, setText } from './dom.js';
import { patch } from './hosts/elements.js';
import { IS_RELAYED } from './relay.js';

/** @type {Record<string, string>} */
const WORDS = {
  connecting: 'Connecting', live: 'Live', interrupted: 'Reconnecting', denied: 'No access', silent: 'No answer', leaderless: 'No quorum',
};

/** The state of the open view's stream or poll. */
let viewState = 'connecting';

/** @type {'silent' | 'leaderless' | null} A fault of the member. A stream can stay open despite it. */
let fault = null;

/** @param {string} id */
const part = (id) => /** @type {HTMLElement} */ (byId(id));

function draw() {
  const state = fault ?? viewState;
  part('connection').dataset.state = state;
  setText(part('connection'), WORDS[state]);
  part('outage').hidden = fault !== 'silent';
  document.body.classList.toggle('outdated', fault === 'silent');
}

/** @param {string} state That of the open view: `live`, `interrupted` or `denied`. */
export function showConnection(state) {
  viewState = state;
  draw();
}

/** @param {boolean} hasLeader Whether the member, which has just answered, follows a leader. */
export function showAnswer(hasLeader) {
  fault = hasLeader ? null : 'leaderless';
  draw();
}

/**
 * Marks the page as outdated, and offers the consoles of the other members.
 * @type {(own: string, members: {name: string, clientURL: string}[]) => void}
 */
export function showSilence(own, members) {
  const others = members.filter(({ name, clientURL }) => name !== own && consoleUrl(clientURL));
  const links = others.map(({ name, clientURL }) => element('a', { href: consoleUrl(clientURL) }, name));
  const cause = IS_RELAYED ? '"etcdctl console" has ended, or reaches no member' : `${own || 'The member'} does not answer`;
  const advice = links.length > 0 ? [' Open the console of ', ...separate(links, ' or '), '.'] : [];
  patch(part('outage'), [element('span', {}, `${cause}, so this page is out of date.`, ...advice)]);

  fault = 'silent';
  draw();
}
