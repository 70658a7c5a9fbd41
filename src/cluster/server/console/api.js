// Requests to the member that served this page.

import { IS_RELAYED, RELAY_PREFIX } from './relay.js';

/** An error of the API, or of the connection to the member. */
export class ApiError extends Error {
  constructor(message, { status = 0, code = 0, cause = '', index = 0 } = {}) {
    super(message);
    this.status = status;
    this.code = code;
    this.detail = cause;
    this.index = index;
  }
}

/** Whether a write may have been applied despite this error: the member has not answered, or the cluster has not. */
export const isInconclusive = (error) => error instanceof ApiError
  && [0, 500, 502, 503, 504].includes(error.status)
  && !error.message.includes('the request was not carried out');

/** Codes of errors that the page handles. */
export const KEY_NOT_FOUND = 100;
export const COMPARE_FAILED = 101;
export const HISTORY_CLEARED = 401;

/** The number of times that a write is tried while renewals keep overtaking it. */
const ATTEMPTS_MAX = 5;

const REMOVING = new Set(['delete', 'expire', 'compareAndDelete']);

/** Whether an event removed its node. */
export const isRemoval = (event) => REMOVING.has(event.action);

let authorization = null;
let onUnauthorized = () => {};

/** Send this user and password with each further request, or none; they are forgotten when the page is closed. */
export function setCredentials(user, password) {
  const bytes = new TextEncoder().encode(`${user}:${password}`);
  authorization = user ? `Basic ${btoa(String.fromCharCode(...bytes))}` : null;
}

/** Whether the user has logged in on this page. */
export const hasCredentials = () => authorization !== null;

/** Call `listener` with the error whenever a request is refused because of its credentials. */
export function whenUnauthorized(listener) {
  onUnauthorized = listener;
}

/** The URL of a key, with parameters. */
function keyUrl(key, parameters = {}) {
  const path = key.split('/').map(encodeURIComponent).join('/');
  const query = new URLSearchParams(parameters).toString();
  return `/v2/keys${path}${query && `?${query}`}`;
}

/** Send a request with the credentials; throws an `ApiError` unless it succeeds. With `isOptional`, a 401 opens no login. */
export async function send(url, options = {}) {
  const headers = { ...options.headers };
  if (authorization) headers.Authorization = authorization;
  // Keeps the member from asking the browser for its own login dialog.
  headers['X-Requested-With'] = 'XMLHttpRequest';
  let response;
  try {
    response = await fetch(url.startsWith('/') ? RELAY_PREFIX + url : url, { cache: 'no-store', ...options, headers });
  } catch (error) {
    if (error.name === 'AbortError') throw error;
    throw new ApiError('The member does not answer.');
  }
  if (response.ok) return response;
  const body = await response.json().catch(() => ({}));
  const { message = `HTTP status ${response.status}`, cause, errorCode: code, index } = body;
  const error = new ApiError(cause ? `${message} (${cause})` : message, { status: response.status, code, cause, index });
  if (response.status === 401 && !options.isOptional) onUnauthorized(error);
  throw error;
}

/** Note when a node and those below it expire, on the clock of this page. */
function withDeadlines(node) {
  const now = performance.now();
  const visit = (one) => {
    if (one.ttl !== undefined) one.deadline = now + one.ttl * 1000;
    one.nodes?.forEach(visit);
  };
  if (node) visit(node);
  return node;
}

/** Read a key or a directory: its node, and the index of the tree. Further options are those of `send`. */
export async function read(key, { recursive = false, hidden = false, ...options } = {}) {
  const parameters = {};
  if (recursive) parameters.recursive = 'true';
  if (hidden) parameters.hidden = 'true';
  const response = await send(keyUrl(key, parameters), options);
  const { node } = await response.json();
  return { node: withDeadlines(node), index: Number(response.headers.get('X-Etcd-Index')) };
}

/** The fields of a write for the time to live that a user has typed. As with etcdctl, 0 means that the key never expires. */
export const toTtlFields = (text) => (Number(text) > 0 ? { ttl: text.trim() } : {});

/** Write a key (PUT, or POST for a name in order), or delete it; returns the event. */
export async function write(method, key, { form, ...parameters }) {
  // The key makes it safe to repeat the request, which a browser also does by itself after a lost response.
  const options = { method, headers: { 'Idempotency-Key': crypto.getRandomValues(new Uint32Array(4)).join('-') } };
  if (form) options.body = new URLSearchParams(form);
  const attempt = () => send(keyUrl(key, parameters), options);
  const response = await attempt().catch((error) => {
    if (error.status !== 0) throw error;
    // A member that cannot serve the repetition tells nothing about the first attempt.
    return attempt().catch((next) => Promise.reject(next.status >= 500 ? error : next));
  });

  const event = await response.json();
  withDeadlines(event.node);
  return event;
}

/** Whether a node is the one that was seen, apart from a renewal of its TTL. That raises its index, and sends no event. */
export const isRenewal = (seen, node) => seen?.ttl !== undefined && node?.ttl !== undefined && seen.value === node.value;

/** Write or delete a key, unless more than renewals have happened to it since it was `seen`. */
export async function writeIfUnchanged(method, seen, form) {
  let node = seen;
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await write(method, seen.key, { form, prevIndex: node.modifiedIndex });
    } catch (error) {
      if (error.code !== COMPARE_FAILED || attempt === ATTEMPTS_MAX) throw error;
      ({ node } = await read(seen.key));
      if (!isRenewal(seen, node)) throw error;
    }
  }
}

/** The status of the cluster. */
export async function readStatus(signal) {
  const status = await (await send('status', { signal })).json();
  return IS_RELAYED ? { ...status, edit: false, v3: { ...status.v3, edit: false } } : status;
}

/**
 * Watch a key, from `since` on: `receive` is called with each batch of events. Returns when the member ends the stream,
 * and throws when the connection fails.
 */
export async function watch(key, { since, recursive, signal, opened, receive }) {
  const parameters = { wait: 'true', stream: 'true', waitIndex: since };
  if (recursive) parameters.recursive = 'true';
  const response = await send(keyUrl(key, parameters), { signal });
  opened?.();
  const splitter = new EventSplitter();
  const decoder = new TextDecoder();
  const reader = response.body.getReader();
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    const events = splitter.push(decoder.decode(value, { stream: true }));
    events.forEach((event) => withDeadlines(event.node));
    if (events.length > 0) receive(events);
  }
}

/** Splits a stream of JSON objects, which have nothing between them, into the objects. */
export class EventSplitter {
  #rest = '';
  #scanned = 0;
  #depth = 0;
  #quoted = false;
  #escaped = false;

  /** Add text; returns the objects that are now complete. */
  push(text) {
    this.#rest += text;
    const objects = [];
    let start = 0;
    for (let at = this.#scanned; at < this.#rest.length; at += 1) {
      if (this.#endsObject(this.#rest[at])) {
        objects.push(JSON.parse(this.#rest.slice(start, at + 1)));
        start = at + 1;
      }
    }
    this.#rest = this.#rest.slice(start);
    this.#scanned = this.#rest.length;
    return objects;
  }

  #endsObject(character) {
    if (this.#escaped) this.#escaped = false;
    else if (this.#quoted) {
      if (character === '\\') this.#escaped = true;
      else if (character === '"') this.#quoted = false;
    } else if (character === '"') this.#quoted = true;
    else if (character === '{') this.#depth += 1;
    else if (character === '}') {
      this.#depth -= 1;
      return this.#depth === 0;
    }
    return false;
  }
}
