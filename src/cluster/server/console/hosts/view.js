// @ts-check
// The Services, Changes and Hosts views: poll the member, and show the list and the host that the URL names, as in "#services?host=w1".

import { ApiError } from '../api.js';
import { readChange } from '../change/api.js';
import { createChangePage } from '../change/page.js';
import { byId, element, setText, showMessage } from '../dom.js';
import { whenProblemsRead } from '../problems.js';
import { messageOf } from '../v3/api.js';
import { readFailures, readFleet, readRollouts, readServices } from './api.js';
import { createChanges, readChanges } from './changes.js';
import { createTable, patch, toHash } from './elements.js';
import { listAnnouncers, listHosts, listLocks } from './lists.js';
import { scrollLogs } from './log.js';
import { describeHost } from './panel.js';
import { listRollouts } from './rollouts.js';
import { createServices, summarizeServices } from './services.js';

/**
 * @typedef {import('./elements.js').Place} Place
 * @typedef {import('./elements.js').List} List
 */

/** The time between a response and the next request, in milliseconds. */
const INTERVAL = 2000;

const PLACE = /^#(hosts|services|changes|announcers|locks|rollouts)(?:\?(.*))?$/;

/** @type {Record<string, string>} The texts of empty lists. */
const EMPTY = {
  services: 'There is no service that you may read. "etcdctl init" writes a site with one.',
  changes: 'There is no recorded change that you may read. "etcdctl set --wait" and "etcdctl apply" record theirs.',
  announcers: 'No host reports a service. "etcdctl announce" and etcd-announce@.service announce one.',
  locks: 'No host reports a lock of "etcdctl with-lock".',
  rollouts: 'No hook with "rollout" is registered for a key that you may read.',
};

/** @type {Record<string, (hosts: import('./api.js').Host[]) => List>} */
const LISTS = { hosts: listHosts, announcers: listAnnouncers, locks: listLocks };

/** @param {string} name */
const part = (name) => /** @type {HTMLElement} */ (byId(`hosts-${name}`));

/** Returns whether the URL names a place in this view. */
export const isHosts = () => PLACE.test(window.location.hash);

export class HostsView {
  /** @type {Place | null} Null while the view is hidden. */
  #place = null;
  /** @type {import('./api.js').Fleet | null} Null unless the last request succeeded: an old report must not look current. */
  #fleet = null;
  /** @type {import('./api.js').Overview | null} */
  #overview = null;
  /** @type {import('./api.js').ServiceView | null} */
  #services = null;
  /** @type {import('./changes.js').ChangeList | null} */
  #changes = null;
  /** @type {import('../change/api.js').ChangeDetails | null} */
  #change = null;
  /** @type {import('./api.js').Failure[]} The last failures of the open host. */
  #failures = [];
  #requests = 0;
  #timer = 0;
  #filter = /** @type {HTMLInputElement} */ (part('filter'));
  #connection;

  shortcuts = {
    '/': () => this.#filter.focus(),
    ArrowDown: () => this.#moveFocus(1),
    ArrowUp: () => this.#moveFocus(-1),
    Escape: () => this.#closePanel(),
  };

  /** @param {(state: string) => void} connection Called with the result of each request. */
  constructor(connection) {
    this.#connection = connection;
    this.#filter.addEventListener('input', () => this.#draw());
    // Without a quorum, the problems arrive long before the request for the services fails.
    whenProblemsRead(() => this.#draw());
    // A folded output has no height, so it can be scrolled only once it is opened.
    document.addEventListener('toggle', scrollLogs, { capture: true });
    part('close').addEventListener('click', () => this.#closePanel());
    part('table').addEventListener('click', ({ target }) => {
      if (target instanceof Element && !target.closest('a') && window.getSelection()?.isCollapsed) {
        target.closest('tr[data-host], tr[data-change]')?.querySelector('a')?.click();
      }
    });
    document.addEventListener('visibilitychange', () => {
      this.#forget();
      this.#draw();
      this.#poll();
    });
  }

  /** Shows the place that the URL names. */
  show() {
    const [, list, query] = PLACE.exec(window.location.hash) ?? [];
    const previous = this.#place;
    const parameters = new URLSearchParams(query);
    const [host, before, id] = ['host', 'before', 'id'].map((name) => parameters.get(name) ?? '');
    this.#place = { list, id: list === 'changes' ? id : '', before, host };
    const isOtherList = list !== previous?.list || before !== previous.before || this.#place.id !== previous.id;
    part('main').hidden = false;
    for (const link of part('lists').querySelectorAll('a')) link.setAttribute('aria-current', String(link.hash === `#${list}`));
    if (list !== previous?.list) this.#filter.value = '';
    if (list !== 'rollouts') this.#overview = null;
    if (list !== 'services') this.#services = null;
    if (isOtherList) [this.#changes, this.#change] = [null, null];
    part('bar').hidden = Boolean(this.#place.id);
    part('lists').hidden = list === 'services' || list === 'changes';

    const isOtherHost = this.#place.host !== previous?.host;
    if (isOtherHost) this.#failures = [];
    this.#draw();
    if (isOtherList || (this.#place.host && (isOtherHost || !this.#overview))) this.#poll();
    if (!this.#place.host && previous?.host) this.#listLinks().find((link) => link.textContent === previous.host)?.focus();
  }

  /** Hides the view, and drops all that it has read. */
  hide() {
    if (!this.#place) return;
    this.#place = null;
    this.#forget();
    for (const name of ['main', 'host']) part(name).hidden = true;
    for (const name of ['table', 'details']) part(name).replaceChildren();
    delete document.body.dataset.key;
  }

  #forget() {
    [this.#fleet, this.#overview] = [null, null];
    this.#services = null;
    [this.#changes, this.#change] = [null, null];
    this.#failures = [];
    this.#requests += 1;
    showMessage(part('notice'), null);
  }

  async #poll() {
    clearTimeout(this.#timer);
    if (!this.#place || document.hidden) return;
    this.#requests += 1;
    const request = this.#requests;
    const needsRollouts = this.#place.list === 'rollouts' || this.#place.host;
    const showsServices = this.#place.list === 'services';
    const showsChanges = this.#place.list === 'changes';
    const { id, before } = this.#place;
    const [services, changes, change, fleet, rollouts, failures] = await Promise.allSettled([
      showsServices ? readServices() : null,
      showsChanges && !id ? readChanges(before, this.#changes?.changes ?? []) : null,
      id ? readChange(id, this.#change?.change) : null,
      // The reports need root, and the services and the changes do not.
      (showsServices || showsChanges) && !this.#place.host ? null : readFleet(),
      needsRollouts ? readRollouts(this.#overview?.rollouts ?? []) : null,
      this.#place.host ? readFailures(this.#place.host) : [],
    ]);
    if (request !== this.#requests) return;

    this.#timer = setTimeout(() => this.#poll(), INTERVAL);
    this.#services = services.status === 'fulfilled' ? services.value : null;
    this.#changes = changes.status === 'fulfilled' ? changes.value : null;
    this.#change = change.status === 'fulfilled' ? change.value : null;
    this.#fleet = fleet.status === 'fulfilled' ? fleet.value : null;
    this.#overview = rollouts.status === 'fulfilled' ? rollouts.value : null;
    this.#failures = failures.status === 'fulfilled' ? failures.value : [];

    const unreached = this.#fleet?.unreached.join(', ');
    // Without the rollouts their list is empty, so it does not matter that the hosts are unknown too.
    const lacksRollouts = rollouts.status === 'rejected' && this.#place.list === 'rollouts';
    showMessage(part('notice'), [
      services.status === 'rejected' && explain(services.reason, 'services'),
      changes.status === 'rejected' && explain(changes.reason, 'changes'),
      change.status === 'rejected' && explain(change.reason, 'changes'),
      fleet.status === 'rejected' && !lacksRollouts && explain(fleet.reason, 'hosts'),
      lacksRollouts && explain(rollouts.reason, 'rollouts'),
      unreached && `${this.#fleet?.member} gets no reports from ${unreached}. Workers that report there may be missing or shown as silent.`,
    ].filter(Boolean).join(' '));
    const main = { services, changes: id ? change : changes }[this.#place.list] ?? fleet;
    if (main.status === 'fulfilled') this.#connection('live');
    else this.#connection(main.reason.status === 401 ? 'denied' : 'interrupted');
    this.#draw();
  }

  #draw() {
    const place = this.#place;
    if (!place) return;
    const page = this.#createPage(place);
    const focused = this.#listLinks().find((link) => link === document.activeElement);
    const name = focused?.textContent;
    patch(part('table'), page?.nodes ?? []);
    // Rows are reused by position, and a host moves when its level changes.
    if (focused && (!focused.isConnected || focused.textContent !== name)) {
      this.#listLinks().find((link) => link.textContent === name)?.focus({ preventScroll: true });
    }
    setText(part('count'), page?.summary ?? (part('notice').hidden ? 'Reading the reports.' : ''));
    this.#drawPanel(this.#fleet ? place.host : '');
    scrollLogs();
  }

  /** @type {(place: Place) => {nodes: HTMLElement[], summary: string} | null} */
  #createPage(place) {
    if (place.id) return this.#change && createChangePage(this.#change, place);

    const wanted = this.#filter.value.trim().toLowerCase();
    let page;
    if (place.list === 'services') {
      // The problems are known even if the services are not, as without a quorum.
      const nodes = createServices(this.#services ?? { services: [], findings: [] }, wanted);
      if (this.#services) page = { nodes, summary: summarizeServices(this.#services) };
      else page = nodes.length > 0 ? { nodes, summary: '' } : null;
    } else if (place.list === 'changes') {
      page = this.#changes && createChanges(this.#changes, place, wanted);
    } else {
      const list = this.#makeList(place.list);
      page = list && { nodes: this.#createContent(list, place, wanted), summary: list.summary };
    }

    const isEmpty = wanted ? !page?.nodes.some((node) => node.matches('table')) : page?.nodes.length === 0;
    if (page && isEmpty) {
      page.nodes.push(element('p', { class: 'empty' }, wanted ? 'Nothing matches the filter.' : EMPTY[place.list]));
    }
    return page;
  }

  /** @type {(name: string) => List | null} */
  #makeList(name) {
    const hosts = this.#fleet?.hosts;
    if (name === 'rollouts') return this.#overview && listRollouts(this.#overview, hosts ?? []);
    return hosts ? LISTS[name](hosts) : null;
  }

  /** @type {(list: List, place: Place, wanted: string) => HTMLElement[]} */
  #createContent(list, place, wanted) {
    /** @param {import('./elements.js').Content[]} parts */
    const matches = (parts) => parts.some((one) => (one instanceof Node ? one.textContent : one)?.toLowerCase().includes(wanted));
    const groups = list.groups
      .map(({ title, rows }) => ({ title, rows: rows.filter(({ host, cells }) => matches([host, ...title ?? [], ...cells])) }))
      .filter(({ rows }) => rows.length > 0);
    return groups.length > 0 ? [createTable({ ...list, groups }, place)] : [];
  }

  /** @param {string | undefined} name */
  #drawPanel(name) {
    const host = this.#fleet?.hosts.find((one) => one.name === name);
    part('host').hidden = !name;
    if (name) document.body.dataset.key = 'open';
    else delete document.body.dataset.key;
    setText(part('name'), name ?? '');

    const details = host && describeHost(host, this.#overview?.rollouts ?? [], this.#failures);
    patch(part('details'), details ?? [element('p', { class: 'hint' }, 'No host of this name is known.')]);
  }

  #listLinks() {
    return [.../** @type {NodeListOf<HTMLElement>} */ (part('table').querySelectorAll(':is([data-host], tr[data-change]) th a, .instances a'))];
  }

  /** @param {number} step */
  #moveFocus(step) {
    const links = this.#listLinks();
    links[Math.max(0, links.findIndex((link) => link === document.activeElement) + step)]?.focus();
  }

  /** Closes the open host, or else the page of a change. */
  #closePanel() {
    if (!this.#place) return;
    const { list, id, host } = this.#place;
    window.location.hash = toHash({ list, id: host ? id : '' });
  }
}

/** @type {(error: unknown, what: string) => string} */
function explain(error, what) {
  const status = error instanceof ApiError ? error.status : 0;
  if (status === 401 && what === 'hosts') return 'The reports of hosts need the role root. Log in as a user who has it.';
  return `The ${what} are unknown: ${messageOf(error).replace(/\.?$/, '.')}`;
}
