// @ts-check
// Keeps a link, a key press or a reload from discarding an unsaved edit.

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

/** Returns whether the form of a key is open, and has been edited. */
export const hasDraft = () => document.querySelector('form.edited:not([hidden])') !== null;

/** Returns whether there is no draft, or the user agrees to discard it. */
export const mayDiscard = async () => !hasDraft() || ask('discard', () => {});

/**
 * Lets the browser ask before it leaves a page with a draft, or with the value of a new key.
 * @param {Event} event
 */
function guardPage(event) {
  const newValue = /** @type {HTMLTextAreaElement | null} */ (document.querySelector('dialog[open] textarea'));
  if (hasDraft() || newValue?.value) event.preventDefault();
}

/** Loads the page again, without a question. */
export function forceReload() {
  window.removeEventListener('beforeunload', guardPage);
  window.location.reload();
}

/**
 * Calls `route` whenever the URL changes. If that would close a form with an edit, the user must agree first.
 * @param {() => void} route
 */
export function whenNavigated(route) {
  for (const form of document.querySelectorAll('form.edit')) {
    form.addEventListener('input', () => form.classList.add('edited'));
  }

  // Install the guard only once the user has typed, because it delays every navigation away from the page.
  for (const form of document.querySelectorAll('form:has(textarea)')) {
    form.addEventListener('input', () => window.addEventListener('beforeunload', guardPage));
  }

  window.addEventListener('hashchange', async ({ oldURL, newURL }) => {
    if (hasDraft() && identifyKey(new URL(oldURL).hash) !== identifyKey(new URL(newURL).hash)) {
      window.history.replaceState(null, '', oldURL);
      if (!await mayDiscard()) return;
      window.history.replaceState(null, '', newURL);
    }
    route();
  });
}
