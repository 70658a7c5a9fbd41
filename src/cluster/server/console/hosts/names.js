// @ts-check
// Readable names for members that are named by their machine id.

import { send } from '../api.js';

/** The name of a member whose cloud-config gives it none. */
export const MACHINE_ID = /^[0-9a-f]{32}$/;

/** The shortest time between two requests for the host names, in milliseconds. */
const INTERVAL = 30000;

/** @type {Map<string, string | null>} */
const hostnames = new Map();
let requestedAt = -Infinity;

/**
 * Returns the label of a host. A machine id is shortened and follows the host name, once the host's report has been read.
 * @param {string} name
 */
export function labelHost(name) {
  if (!MACHINE_ID.test(name)) return name;

  const hostname = hostnames.get(name);
  if (hostname) return `${hostname} (${name.slice(0, 8)})`;

  if (performance.now() - requestedAt >= INTERVAL) {
    requestedAt = performance.now();
    // A user who may not read the reports keeps seeing the ids.
    readHostnames().catch(() => {});
  }
  return name;
}

async function readHostnames() {
  const response = await send('/v2/fleet', { isOptional: true });
  /** @type {import('./api.js').Fleet} */
  const { hosts } = await response.json();
  for (const host of hosts) hostnames.set(host.name, host.hostname);
}
