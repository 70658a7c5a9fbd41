// The members, their lag, and the plots.

import { readStatus } from './api.js';
import {
  byId, element, formatCount, formatNumber, formatSeconds, setText, showMessage,
} from './dom.js';
import { labelHost } from './hosts/names.js';
import { Plot } from './plot.js';
import { IS_RELAYED } from './relay.js';

/** The time between two requests, in milliseconds. */
const INTERVAL = 2000;

const mean = (numbers) => numbers.reduce((sum, number) => sum + number, 0) / numbers.length;
const highest = (numbers) => Math.max(...numbers);

export class Cluster {
  #actions;
  #previous = null;
  #members = [];
  #own = '';
  #plots;

  /** `actions.update(status)` is called with each status, `actions.fail(error, own, members)` if there is none. */
  constructor(actions) {
    this.#actions = actions;
    const parent = byId('plots');
    this.#plots = {
      writes: new Plot(parent, 'Writes', '/s', mean),
      reads: new Plot(parent, 'Reads', '/s', mean),
      latency: new Plot(parent, 'Read latency', ' ms', highest),
    };
  }

  /** Read the status now, and then again and again; never returns. */
  async follow() {
    for (;;) {
      if (!document.hidden) await this.update();
      await new Promise((resume) => { setTimeout(resume, INTERVAL); });
    }
  }

  /** Read the status once. */
  async update() {
    let status;
    try {
      status = await readStatus(AbortSignal.timeout(INTERVAL * 2));
    } catch (error) {
      // The login dialog is trying a wrong password.
      if (error.status === 401 && byId('login-dialog').open) return;
      this.#drawSilence();
      this.#actions.fail(error, this.#own, this.#members);
      return;
    }
    [this.#own, this.#members] = [status.member, status.members];
    this.#drawMembers(status);
    this.#drawPlots(status);
    this.#actions.update(status);
  }

  /** Drop the states of all members, because only the silent one has told of them. */
  #drawSilence() {
    byId('members').replaceChildren(...this.#members.map(({ name, clientURL }) => (
      createMember({ name, clientURL }, this.#own, name === this.#own ? 'silent' : 'unknown'))));
    setText(byId('position'), '');
    showMessage(byId('quorum'), null);
    this.#plots.latency.add(null);
    this.#previous = null;
  }

  #drawMembers({ members, member: own }) {
    const known = members.filter(({ status }) => status);
    const last = Math.max(...known.map(({ status }) => status.raftIndex));
    byId('members').replaceChildren(...members.map((member) => createMember(member, own, member.status?.state ?? 'silent', last)));
    const status = members.find(({ name }) => name === own)?.status;
    if (status) {
      const leader = status.leader ? '' : 'No leader. ';
      setText(byId('position'), `${leader}Term ${formatCount(status.term)}, Raft index ${formatCount(status.raftIndex)}`);
      byId('position').classList.toggle('problem', !status.leader);
      showMessage(byId('quorum'), status.leader ? null : `No quorum: ${own} has no leader, and reaches ${known.length} of `
        + `${members.length} members. Writes fail, and the keys shown may be out of date.`);
    }
  }

  #drawPlots(status) {
    const previous = this.#previous;
    this.#previous = status;
    this.#plots.latency.add(status.readLatency ?? null);
    const seconds = previous ? (status.elapsed - previous.elapsed) / 1000 : 0;
    // The member has kept its answer for another page, or was restarted.
    if (seconds <= 0) return;
    this.#plots.writes.add((status.writes - previous.writes) / seconds);
    this.#plots.reads.add((status.reads - previous.reads) / seconds);
  }
}

/** Create the entry of a member; `last` is the highest Raft index of all. */
function createMember({ name, clientURL, roundTrip, status, error }, own, state, last) {
  const facts = status
    ? [describeLag(status, last), roundTrip === undefined ? '' : `${formatNumber(roundTrip)} ms`]
    : [state === 'silent' ? 'no answer' : 'unknown'];
  const url = name === own ? null : consoleUrl(clientURL);
  const who = url ? element('a', { href: url, rel: 'noreferrer' }, labelHost(name)) : labelHost(name);
  return element(
    'li',
    { 'data-state': state, title: status ? `${name}, version ${status.version}, up ${formatSeconds(status.uptime)}` : error },
    element('span', { class: 'who' }, who),
    element('span', { class: 'role' }, status ? (status.votes ? status.state : 'learner') : ''),
    ...facts.map((fact) => element('span', { class: 'fact' }, fact)),
    element('span', { class: 'address' }, clientURL),
    element('span', { class: 'error' }, error),
  );
}

function describeLag(status, last) {
  if (status.diverged) return 'differs';
  if (status.state === 'leader' || !status.leader) return '';
  const lag = last - status.raftIndex;
  return lag > 0 ? `${formatCount(lag)} behind` : 'in sync';
}

/** The console of another member; null if its URL is not one of a web server, or if the browser has no login for it. */
export function consoleUrl(clientUrl) {
  if (IS_RELAYED || !/^https?:\/\//.test(clientUrl)) return null;
  return `${clientUrl.replace(/\/$/, '')}/mod/dashboard/${window.location.hash}`;
}
