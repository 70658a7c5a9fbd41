// The page: connects its parts, follows its URL, and listens to the keyboard.

import {
  hasCredentials, readStatus, setCredentials, whenUnauthorized,
} from './api.js';
import { addChanges } from './changes.js';
import { Cluster, consoleUrl } from './cluster.js';
import {
  createKey, deleteDirectory, deleteKey, logIn,
} from './dialogs.js';
import { byId, element, setText } from './dom.js';
import { readServices } from './hosts/api.js';
import { HostsView, isHosts } from './hosts/view.js';
import { KeyPanel } from './key.js';
import { Listing } from './listing.js';
import { LiveChanges } from './live.js';
import { fromHash, join, toHash } from './paths.js';
import { IS_RELAYED } from './relay.js';
import { V3View } from './v3/view.js';

const listing = new Listing();
const panel = new KeyPanel();
let canEdit = false;
let lastIndex = null;
/** Patterns of the keys that the user may read. */
let mayRead = [];
/** Whether the page has asked for a password. */
let hasAsked = false;
/** Whether the user may list the directory that the URL names. */
let isListed = false;
let lastStatus = null;
/** The directory of the breadcrumbs. The listing has it only once it is read. */
let shownDirectory = '/';

/** How long the first page waits to learn whether there are services, in milliseconds. */
const FIRST_PAGE_WAIT = 1000;

const SECTIONS = ['services', 'changes', 'keys', 'hosts'];

const STATES = {
  live: 'Live', interrupted: 'Reconnecting', denied: 'No access',
};

/** Whether the URL names a place in the v3 keyspace. */
const isV3 = () => window.location.hash.startsWith('#v3/');

/** Whether it names a place in the tree. */
const isV2 = () => !isV3() && !isHosts();

/** Returns the section that the URL names. */
function findSection() {
  if (!isHosts()) return 'keys';
  return SECTIONS.find((section) => window.location.hash.startsWith(`#${section}`)) ?? 'hosts';
}

const hosts = new HostsView((state) => showConnection(state, STATES[state]));

const v3 = new V3View({ connection: (state) => showConnection(state, STATES[state]), denied: askOnce });

const live = new LiveChanges({
  receive: (events) => {
    listing.apply(events);
    panel.apply(events);
    addChanges(events);
  },
  restart: async () => {
    const index = await listing.reload();
    await panel.reload();
    return index;
  },
  directory: () => (isListed ? join(listing.directory, '') : panel.key ?? '/'),
  show: (state) => showConnection(state, STATES[state]),
});

const cluster = new Cluster({
  update: (status) => {
    setText(byId('member'), status.member);
    const other = { services: 'Services', changes: 'Changes', keys: 'v3', hosts: 'Hosts' }[findSection()];
    document.title = `${isV2() ? listing.directory ?? '' : other} on ${status.member}, oxetcd`;
    allowEditing(status.edit);
    lastStatus = status;
    showAccount(status);
    v3.update(status.v3);
    mayRead = status.mayRead;
    if (byId('notice').dataset.about === 'member') showNotice(null);
    const index = status.members.find(({ name }) => name === status.member)?.status?.etcdIndex ?? 0;
    if (lastIndex === null) live.follow(index);
    else if (isV2() && listing.needsPolling && index !== lastIndex) {
      listing.reload().catch(() => {});
      panel.reload();
    }
    lastIndex = index;
  },
  fail: (members) => {
    const own = byId('member').textContent;
    showConnection('interrupted', 'No answer');
    if (IS_RELAYED) {
      showNotice('member', '"etcdctl console" has ended, or reaches no member.');
      return;
    }
    const others = members.filter(({ name, status, clientURL }) => status && name !== own && consoleUrl(clientURL));
    const links = others.map(({ name, clientURL }) => element('a', { href: consoleUrl(clientURL) }, name));
    const advice = links.length > 0 ? [' Open the console of ', ...separate(links, ' or '), '.'] : [];
    showNotice('member', `${own || 'The member'} does not answer.`, ...advice);
  },
});

/** Put a text between links. */
const separate = (links, between) => links.flatMap((link, index) => (index > 0 ? [between, link] : [link]));

function showConnection(state, text) {
  byId('connection').dataset.state = state;
  setText(byId('connection'), text);
}

/** Show a notice above the keys, or hide it. */
function showNotice(about, ...parts) {
  const notice = byId('notice');
  notice.hidden = about === null;
  notice.dataset.about = about ?? '';
  notice.replaceChildren(...parts);
}

function allowEditing(isAllowed) {
  canEdit = isAllowed;
  panel.canEdit = isAllowed;
  byId('create').hidden = !isAllowed;
  byId('remove-directory').hidden = !isAllowed || listing.directory === '/';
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
  try {
    isListed = await listing.show(directory, key).then(() => true, (error) => {
      // A user may have the right to read a key, and none for its directory.
      if (key && error.status === 401) return false;
      throw error;
    });
    if (!isV2()) return;
    byId('remove-directory').hidden = !canEdit || !isListed || directory === '/';
    if (key) await panel.open(key);
    live.move();
    if (byId('notice').dataset.about === 'directory') showNotice(null);
  } catch (error) {
    if (error.name === 'AbortError') return;
    if (error.status !== 401) {
      showNotice('directory', `${key ?? directory} cannot be read: ${error.message}.`);
      return;
    }
    await cluster.update();
    if (!isV2()) return;
    const start = mayRead.length === 1 ? hashOfPattern(mayRead[0]) : '#/';
    if (!key && directory === '/' && start !== '#/') window.location.replace(start);
    else showNotice('directory', `You have no access to ${key ?? directory}.`, ...suggestKeys());
  }
}

/** Show the parts of the page that belong to the keyspace of the URL. */
function showKeyspace() {
  const keyspace = isV3() ? 'v3' : 'v2';
  document.body.dataset.keyspace = isHosts() ? 'none' : keyspace;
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
  shownDirectory = directory;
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
  n: () => canEdit && createKey(shownDirectory),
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
  window.addEventListener('hashchange', route);
  document.addEventListener('keydown', press);
  document.querySelectorAll('[data-show]').forEach((button) => {
    button.addEventListener('click', () => chooseView(button.dataset.show));
  });
  document.querySelector('.feed').addEventListener('click', (event) => event.target.closest('a') && showView('keys'));
  byId('create').addEventListener('click', () => createKey(shownDirectory));
  byId('remove-directory').addEventListener('click', () => deleteDirectory(shownDirectory));
  byId('key-delete').addEventListener('click', () => deleteKey(panel.node));
  byId('key-close').addEventListener('click', closeKey);
  const fail = (error) => error.name !== 'AbortError' && showNotice('directory', error.message);
  byId('hidden').addEventListener('change', () => listing.reload().catch(fail));
  let typing;
  byId('search').addEventListener('input', () => {
    clearTimeout(typing);
    typing = setTimeout(() => listing.search(byId('search').value).catch(fail), 150);
  });
  byId('account').addEventListener('click', () => {
    if (!hasCredentials()) {
      askForUser('');
      return;
    }
    setCredentials(null);
    readAgain();
  });
}

/** Ask for a user and a password. */
async function askForUser(reason) {
  if (!document.querySelector('dialog[open]') && await logIn(reason, readStatus)) await readAgain();
}

/** Ask for them, unless the page has done so before. */
function askOnce(reason) {
  if (!hasAsked && !IS_RELAYED) askForUser(reason);
  hasAsked = true;
}

/** Read everything again, with the rights of the user as of now. */
async function readAgain() {
  live.reconnect();
  panel.reloadRecorded();
  v3.forget();
  hosts.hide();
  await cluster.update();
  if (isV2() || listing.directory) await listing.reload().catch(() => {});
  await chooseFirstPage();
  await route();
}

/** Opens the services if the URL names no place, and the user can see a service. */
async function chooseFirstPage() {
  if (window.location.hash) return;
  const choice = readServices().then(({ services }) => {
    if (services.length > 0 && !window.location.hash) window.location.replace('#services');
  }, () => {});

  // A cluster without a leader responds late, and its members must be shown meanwhile.
  await Promise.race([choice, new Promise((resume) => { setTimeout(resume, FIRST_PAGE_WAIT); })]);
}

async function start() {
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
  byId(isV3() ? 'v3-rows' : 'rows').focus({ preventScroll: true });
}

start();
