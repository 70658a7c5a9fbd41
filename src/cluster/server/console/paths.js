// Paths of keys, and the part of the page's URL that names one: "#/dir/" for a directory, "#/dir/key" for a key.

/** The directory that contains a key. */
export const parentOf = (key) => key.slice(0, key.lastIndexOf('/')) || '/';

/** The directories above a key, from the nearest on, without the root. */
export function listAbove(key) {
  const parent = parentOf(key);
  return parent === '/' ? [] : [parent, ...listAbove(parent)];
}

/** The last part of a path. */
export const nameOf = (key) => key.slice(key.lastIndexOf('/') + 1);

/** The path of `name` in a directory. */
export const join = (directory, name) => `${directory === '/' ? '' : directory}/${name}`;

/** Whether a name, which may have slashes, stays below the directory that it is joined to. */
export const staysBelow = (name) => name.split('/').every((part) => !['', '.', '..'].includes(part));

/** Whether a key is somewhere below a directory. */
export const isBelow = (key, directory) => key.startsWith(directory === '/' ? '/' : `${directory}/`) && key !== '/';

/** The path of a key from a directory above it on. */
export const relativeTo = (key, directory) => key.slice(directory === '/' ? 1 : directory.length + 1);

/** Whether a path contains a hidden name: its changes are only seen by those who watch it from below. */
export const isHidden = (key) => key.includes('/_');

/** The URL of a key or a directory on this page. */
export function toHash(key, isDirectory) {
  const path = key.split('/').map(encodeURIComponent).join('/');
  return `#${path}${isDirectory && key !== '/' ? '/' : ''}`;
}

/** The directory, and the key if there is one, that a URL names. */
export function fromHash(hash) {
  let path;
  try {
    path = decodeURIComponent(hash.slice(1));
  } catch {
    path = '/';
  }
  // Resolve dots as the member does, so that the page never shows or deletes one key under the name of another.
  const parts = [];
  for (const part of path.split('/')) {
    if (part === '..') parts.pop();
    else if (part !== '' && part !== '.') parts.push(part);
  }
  const clean = `/${parts.join('/')}`;
  if (path.endsWith('/') || parts.length === 0) return { directory: clean, key: null };
  return { directory: parentOf(clean), key: clean };
}
