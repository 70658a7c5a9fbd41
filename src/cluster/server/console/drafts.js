// @ts-check
// Keeps a link or a key press from discarding an unsaved edit.

import { ask } from './dialogs.js';
import { fromHash } from './paths.js';

/**
 * Returns a text that is equal for all URLs that show the same key.
 * @param {string} hash
 */
function identifyKey(hash) {
  if (!hash.startsWith('#v3/')) return `v2 ${fromHash(hash).key}`;
  return `v3 ${new URLSearchParams(hash.replace(/^[^?]*/, '')).get('key')}`;
}

/**
 * Calls `route` whenever the URL changes. If that would close a form with an edit, the user must agree first.
 * @param {() => void} route
 */
export function whenNavigated(route) {
  for (const form of document.querySelectorAll('form.edit')) {
    form.addEventListener('input', () => form.classList.add('edited'));
  }

  window.addEventListener('hashchange', async ({ oldURL, newURL }) => {
    const hasDraft = document.querySelector('form.edited:not([hidden])') !== null;
    if (hasDraft && identifyKey(new URL(oldURL).hash) !== identifyKey(new URL(newURL).hash)) {
      window.history.replaceState(null, '', oldURL);
      if (!await ask('discard', () => {})) return;
      window.history.replaceState(null, '', newURL);
    }
    route();
  });
}
