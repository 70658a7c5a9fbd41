// Dialogs: create a key, delete a key or a directory, log in.

import {
  COMPARE_FAILED, KEY_NOT_FOUND, read, setCredentials, toTtlFields, write, writeIfUnchanged,
} from './api.js';
import {
  byId, formatPlural, setText, showMessage, submitOnce,
} from './dom.js';
import { join, parentOf, staysBelow, toHash } from './paths.js';

/**
 * Open a dialog. `submit` is called for its first button; the dialog closes unless that throws, whose message is then
 * shown in it. Returns whether it was submitted.
 */
export function ask(name, submit) {
  const dialog = byId(`${name}-dialog`);
  const error = byId(`${name}-error`);
  const form = dialog.querySelector('form');
  showMessage(error, null);
  return new Promise((resolve) => {
    let isDone = false;
    form.onsubmit = submitOnce(async () => {
      try {
        await submit();
        isDone = true;
        dialog.close();
      } catch (failure) {
        showMessage(error, failure.message);
      }
    });
    dialog.querySelector('[data-close]').onclick = () => dialog.close();
    dialog.onclose = () => resolve(isDone);
    dialog.showModal();
  });
}

/** Create a key or a directory below `directory`, and go to it. */
export async function createKey(directory) {
  const [name, isDirectory, value, ttl] = ['name', 'dir', 'value', 'ttl'].map((field) => byId(`create-${field}`));
  name.value = '';
  value.value = '';
  ttl.value = '';
  isDirectory.checked = false;
  const showFields = () => { byId('create-value-field').hidden = isDirectory.checked; };
  isDirectory.onchange = showFields;
  showFields();
  setText(byId('create-directory'), directory);
  await ask('create', async () => {
    if (name.value.startsWith('/')) throw new Error(`Leave out the leading slash, because the name is relative to ${directory}.`);
    if (name.value !== '' && !staysBelow(name.value)) throw new Error('No part of a name may be empty, "." or "..".');

    const form = { ...(isDirectory.checked ? { dir: 'true' } : { value: value.value }), ...toTtlFields(ttl.value) };
    // Without a name the cluster chooses one.
    const event = name.value === ''
      ? await write('POST', directory, { form })
      : await write('PUT', join(directory, name.value), { form, prevExist: 'false' });
    window.location.hash = toHash(event.node.key, event.node.dir);
  });
}

/** Fill the dialog that confirms a deletion. */
export function describeDeletion(title, key, note = '') {
  setText(byId('delete-title'), title);
  setText(byId('delete-what'), key);
  setText(byId('delete-below'), note);
}

/** Delete a key as it was seen, and go to its directory. */
export async function deleteKey(node) {
  let seen = node;
  describeDeletion('Delete key', node.key);
  await ask('delete', async () => {
    try {
      await writeIfUnchanged('DELETE', seen);
    } catch (error) {
      if (error.code === KEY_NOT_FOUND) return;
      if (error.code !== COMPARE_FAILED) throw error;
      seen = (await read(node.key)).node;
      throw new Error(`The key was changed meanwhile, at index ${seen.modifiedIndex}. Delete it nevertheless?`);
    }
    window.location.hash = toHash(parentOf(node.key), true);
  });
}

/** Delete a directory with everything below it, and go to the one above. */
export async function deleteDirectory(directory) {
  describeDeletion('Delete directory', directory, 'Counting the keys below it.');
  const count = (node) => (node.nodes ?? []).reduce((sum, below) => sum + count(below), node.dir ? 0 : 1);
  read(directory, { recursive: true, hidden: true }).then(
    ({ node }) => setText(byId('delete-below'), `This deletes ${formatPlural(count(node), 'key')} below it.`),
    (error) => setText(byId('delete-below'), `The keys below it cannot be counted: ${error.message}`),
  );
  await ask('delete', async () => {
    await write('DELETE', directory, { recursive: 'true' });
    window.location.hash = toHash(parentOf(directory), true);
  });
}

/** Ask for a user and a password; `check` throws if the member refuses them. Returns whether the user logged in. */
export async function logIn(reason, check) {
  const [user, password] = [byId('login-user'), byId('login-password')];
  password.value = '';
  setText(byId('login-reason'), reason);
  return ask('login', async () => {
    setCredentials(user.value, password.value);
    try {
      await check();
    } catch (error) {
      setCredentials(null);
      throw error.status === 401 ? new Error('The user or the password is wrong.') : error;
    }
  });
}
