// @ts-check
// Detects whether "etcdctl console" serves this page. That command looks for this file to recognize a member that supports it.

/** The prefix of each path, which has the command's token. It is empty if a member serves the page directly. */
export const RELAY_PREFIX = /^\/[0-9a-f]{32}(?=\/mod\/dashboard\/)/.exec(window.location.pathname)?.[0] ?? '';

/** Whether the command supplies the login, chooses the member, and refuses all writes. */
export const IS_RELAYED = RELAY_PREFIX !== '';
