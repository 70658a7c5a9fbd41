// The page: connects its parts, follows its URL, and listens to the keyboard.

import {
  hasCredentials, readStatus, whenUnauthorized,
} from './api.js';
import { addChanges } from './changes.js';
import { Cluster } from './cluster.js';
import { showAnswer, showConnection, showSilence } from './connection.js';
import {
  createKey, deleteDirectory, deleteKey, logIn,
} from './dialogs.js';
import { byId, element, separate, setText } from './dom.js';
import { forceReload, hasDraft, mayDiscard, whenNavigated } from './drafts.js';
import { readServices } from './hosts/api.js';
import { HostsView, isHosts } from './hosts/view.js';
import { KeyPanel } from './key.js';
import { Listing } from './listing.js';
import { LiveChanges } from './live.js';
import { fromHash, join, toHash } from './paths.js';
import { followProblems, updateProblems } from './problems.js';
import { IS_RELAYED } from './relay.js';
import { readSecretMarks } from './secrets.js';
import { V3View } from './v3/view.js';

const listing = new Listing();
const panel = new KeyPanel((node) => listing.findFirstToExpire(node));
let canEdit = false;
let lastIndex = null;
/** Patterns of the keys that the user may read. */
let mayRead = [];
/** Whether the page has asked for a password, or the user has just logged out. */
let hasAsked = window.history.state === 'logged out';
/** Whether the user may list the directory that the URL names. */
let isListed = false;
let lastStatus = null;
/** Whether the next status must read the directory and the key again, as after a failed attempt. */
let needsRead = false;

/** How long the first page waits to learn whether there are services, in milliseconds. */
const FIRST_PAGE_WAIT = 1000;

const SECTIONS = ['services', 'changes', 'keys', 'hosts'];

/** Whether the URL names a place in the v3 keyspace. */
const isV3 = () => window.location.hash.startsWith('#v3/');

/** Whether it names a place in the tree. */
const isV2 = () => !isV3() && !isHosts();

/** Returns the section that the URL names. */
function findSection() {
  if (!isHosts()) return 'keys';
  return SECTIONS.find((section) => window.location.hash.startsWith(`#${section}`)) ?? 'hosts';
}

const hosts = new HostsView(showConnection);

const v3 = new V3View({ connection: showConnection, denied: askOnce });

const live = new LiveChanges({
  receive: (events) => {
    listing.apply(events);
    panel.apply(events);
    addChanges(events);
  },
  restart: async () => {
    const index = isListed ? await listing.reload() : lastIndex;
    await panel.reload();
    return index;
  },
  directory: () => (isListed ? join(listing.directory, '') : panel.key ?? '/'),
  show: showConnection,
});

const cluster = new Cluster({
  update: (status) => {
    const own = status.members.find(({ name }) => name === status.member)?.status;
    showAnswer(own?.leader !== '');
    setText(byId('member'), status.member);
    const other = { services: 'Services', changes: 'Changes', keys: 'v3', hosts: 'Hosts' }[findSection()];
    document.title = `${isV2() ? listing.directory ?? '' : other} on ${status.member}, oxetcd`;

    allowEditing(status.edit);
    // No event tells that a role has changed, so read the keys again with the new rights.
    if (lastStatus && lastStatus.user === status.user && String(mayRead) !== String(status.mayRead)) needsRead = true;
    lastStatus = status;
    showAccount(status);
    v3.update(status.v3);
    mayRead = status.mayRead;

    // A key can become secret without a change of its value.
    readSecretMarks();
    followIndex(own?.etcdIndex ?? 0);
  },
  fail: (error, own, members) => {
    // The user was removed, or has another password.
    if (error.status === 401 && hasCredentials()) logOut();
    else showSilence(own, members);
  },
});

/** Keep the v2 view current where its stream does not, given the member's latest index. */
function followIndex(index) {
  const previous = lastIndex;
  lastIndex = index;
  if (previous === null) live.follow(Math.min(index, listing.index ?? index));

  // The member has lost its data, or has joined another cluster.
  const hasGoneBack = previous !== null && index < previous;
  if (hasGoneBack) live.rewind(index);
  if (!isV2()) return;

  if (needsRead) route().then(() => reloadKeys(() => true));
  else reloadKeys((part) => hasGoneBack || part.isBehind(index));
}

/** Read the directory and the key again, each if `isOutdated` says so. */
async function reloadKeys(isOutdated) {
  if (!isV2()) return;
  const parts = isListed ? [listing, panel] : [panel];
  const results = await Promise.allSettled(parts.filter(isOutdated).map((part) => part.reload()));
  if (results.some(({ reason }) => reason && reason.name !== 'AbortError')) needsRead = true;
}

/** Show a notice above the keys; without one, hide it. */
function showNotice(...parts) {
  const notice = byId('notice');
  notice.hidden = parts.length === 0;
  notice.replaceChildren(...parts);
}

function allowEditing(isAllowed) {
  canEdit = isAllowed;
  panel.canEdit = isAllowed;
  byId('create').hidden = !isAllowed;
  byId('remove-directory').hidden = !isAllowed || !listing.exists || listing.directory === '/';
}

/** Show who uses the page, and whether it can change keys. */
function showAccount(status) {
  const { accessControl, user, certificate } = status;
  const edit = isV3() ? status.v3.edit : status.edit;
  const holder = certificate && `${certificate.name} (certificate, role ${certificate.role})`;
  const unnamed = status.isRoot ? 'root' : 'Guest';
  const name = user ?? holder ?? (accessControl ? unnamed : null);
  setText(byId('mode'), [name, edit ? null : 'Read-only'].filter(Boolean).join(', '));
  const advice = `Editing needs ${accessControl ? 'write permission, and a login with a password or ' : ''}etcd's option -console=edit.`;
  byId('mode').title = edit || IS_RELAYED ? '' : advice;
  byId('account').hidden = !accessControl || IS_RELAYED;
  setText(byId('account'), hasCredentials() ? 'Log out' : 'Log in');
}

/** Show what the URL names. */
async function route() {
  showKeyspace();
  if (!isV3()) v3.hide();
  if (!isHosts()) {
    hosts.hide();
    byId('to-keys').href = window.location.hash || '#/';
  }
  if (!isV2()) {
    if (panel.key) panel.close();
    listing.forget();
    if (isV3()) v3.show(window.location.hash);
    else hosts.show();
    return;
  }
  const named = fromHash(window.location.hash);
  const { key } = named;
  // What a search has found stays when one of its keys is opened.
  const directory = key && listing.hasFound(key) ? listing.directory : named.directory;
  if (!key) panel.close();
  drawBreadcrumbs(directory);
  needsRead = false;
  try {
    const listed = listing.show(directory, key).then(() => true, (error) => {
      // A user may have the right to read a key, and none for its directory.
      if (key && error.status === 401) return false;
      throw error;
    });
    [isListed] = await Promise.all([listed, key && panel.open(key)]);
    if (!isV2()) return;
    allowEditing(canEdit);
    live.move();
    showNotice();
  } catch (error) {
    if (error.name === 'AbortError') return;
    if (error.status !== 401) {
      showNotice(`${key ?? directory} cannot be read: ${error.message.replace(/\.?$/, '.')}`);
      needsRead = true;
      return;
    }
    isListed = false;
    await cluster.update();
    if (!isV2()) return;
    const start = mayRead.length === 1 ? hashOfPattern(mayRead[0]) : '#/';
    if (!key && directory === '/' && start !== '#/') window.location.replace(start);
    else showNotice(`You have no access to ${key ?? directory}.`, ...suggestKeys());
  }
}

/** Show the parts of the page that belong to the keyspace of the URL. */
function showKeyspace() {
  const keyspace = isV3() ? 'v3' : 'v2';
  document.body.dataset.keyspace = isHosts() ? 'none' : keyspace;
  document.body.dataset.section = findSection();
  showView(document.body.dataset.view);
  for (const section of SECTIONS) byId(`to-${section}`).setAttribute('aria-current', section === findSection());
  const tools = document.querySelector(isV3() ? '#v3-main .tools' : '.v2 .tools');
  const switcher = document.querySelector('.keyspaces');
  if (switcher.parentElement !== tools) tools.prepend(switcher);
  switcher.querySelectorAll('a').forEach((link) => {
    link.setAttribute('aria-current', link.textContent === keyspace);
  });
  live.suspend(!isV2());
  if (lastStatus) showAccount(lastStatus);
}

/** Returns the URL of the key or directory that a pattern of a role names. */
const hashOfPattern = (pattern) => toHash(pattern.replace(/\/?\*$/, '') || '/', pattern.endsWith('*'));

/** Links to the keys and directories that the user may read. */
function suggestKeys() {
  const links = mayRead.map((pattern) => element('a', { href: hashOfPattern(pattern) }, pattern));
  return links.length > 0 ? [' You may read ', ...separate(links, ', '), '.'] : [];
}

function drawBreadcrumbs(directory) {
  const names = directory.split('/').filter((name) => name !== '');
  const links = [element('a', { href: '#/', title: 'The root of the tree' }, '/')];
  let path = '/';
  names.forEach((name, index) => {
    path = join(path, name);
    const isLast = index === names.length - 1;
    links.push(element('a', { href: toHash(path, true), 'aria-current': isLast ? 'page' : null }, name));
    if (!isLast) links.push(element('span', { class: 'slash' }, '/'));
  });
  byId('breadcrumbs').replaceChildren(...links);
}

function closeKey() {
  if (panel.key) window.location.hash = toHash(listing.directory ?? '/', true);
  byId('rows').focus();
}

function showView(view) {
  document.body.dataset.view = view;
  const pressed = view === 'keys' ? findSection() : view;
  document.querySelectorAll('[data-show]').forEach((button) => {
    button.setAttribute('aria-pressed', button.dataset.show === pressed);
  });
}

/** Follow a click on a view. The other sections take the place of the keys, and have a URL. */
function chooseView(view) {
  const section = view === 'events' ? 'keys' : view;
  if (SECTIONS.includes(section) && section !== findSection()) byId(`to-${section}`).click();
  showView(SECTIONS.includes(view) ? 'keys' : view);
}

const shortcuts = {
  '/': () => byId('search').focus(),
  n: () => canEdit && createKey(listing.directory),
  e: () => panel.edit(),
  Delete: () => canEdit && panel.node && deleteKey(panel.node),
  Escape: closeKey,
};

function press(event) {
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector('dialog[open]')) return;
  const isTyping = event.target.matches('input:not([type=checkbox]), textarea');
  if (isTyping) {
    if (event.key === 'Escape') event.target.blur();
    return;
  }
  const action = (isV2() ? shortcuts : (isV3() ? v3 : hosts).shortcuts)[event.key];
  if (!action) return;
  event.preventDefault();
  action();
}

function listen() {
  whenNavigated(route);
  document.addEventListener('keydown', press);
  document.querySelectorAll('[data-show]').forEach((button) => {
    button.addEventListener('click', () => chooseView(button.dataset.show));
  });
  document.querySelector('.feed').addEventListener('click', (event) => event.target.closest('a') && showView('keys'));
  byId('create').addEventListener('click', () => createKey(listing.directory));
  byId('remove-directory').addEventListener('click', () => deleteDirectory(listing.directory));
  byId('key-delete').addEventListener('click', () => deleteKey(panel.node));
  byId('key-close').addEventListener('click', closeKey);
  const fail = (error) => error.name !== 'AbortError' && showNotice(error.message);
  byId('hidden').addEventListener('change', () => listing.reload().catch(fail));
  let typing;
  byId('search').addEventListener('input', () => {
    clearTimeout(typing);
    typing = setTimeout(() => listing.search(byId('search').value).catch(fail), 150);
  });
  byId('search').addEventListener('keydown', ({ key, target }) => {
    if (key === 'Enter' && target.value.startsWith('/')) window.location.hash = toHash(target.value, false);
  });
  byId('account').addEventListener('click', async () => {
    if (!hasCredentials()) askForUser('');
    else if (await mayDiscard()) logOut();
  });
}

/** Load the page again, which drops the password and all that was read with it. */
function logOut() {
  window.history.replaceState('logged out', '');
  forceReload();
}

/** Ask for a user and a password. */
async function askForUser(reason) {
  if (!document.querySelector('dialog[open]') && await logIn(reason, readStatus)) await readAgain();
}

/** Ask a guest for them, unless the page has done so before. A user must log out first, so that no data outlasts its reader. */
function askOnce(reason) {
  if (!hasAsked && !hasCredentials() && !IS_RELAYED) askForUser(reason);
  hasAsked = true;
}

/** Read everything again, with the rights of the user who has just logged in. */
async function readAgain() {
  live.reconnect();
  listing.forget();
  hosts.hide();

  // A refused save asks for a login, so the edit must outlast that.
  if (!hasDraft()) {
    panel.close();
    v3.forget();
  }

  await cluster.update();
  await chooseFirstPage();
  await route();
}

/** Reads the problems, and opens the services if the URL names no place and the user can see a service or a problem. */
async function chooseFirstPage() {
  const openServices = (count) => {
    if (count > 0 && !window.location.hash) window.location.replace('#services');
  };
  const problems = updateProblems().then(openServices);
  if (window.location.hash) return;

  const services = readServices().then((view) => openServices(view.services.length + view.findings.length), () => {});

  // A cluster without a leader responds late, and its members must be shown meanwhile.
  await Promise.race([Promise.all([problems, services]), new Promise((resume) => { setTimeout(resume, FIRST_PAGE_WAIT); })]);
}

async function start() {
  window.history.replaceState(null, '');
  listen();
  whenUnauthorized((error) => askOnce(error.message));
  setInterval(() => {
    listing.tick();
    panel.tick();
    v3.tick();
  }, 1000);
  await chooseFirstPage();
  route();
  cluster.follow();
  followProblems();
  byId(isV3() ? 'v3-rows' : 'rows').focus({ preventScroll: true });
}

start();
