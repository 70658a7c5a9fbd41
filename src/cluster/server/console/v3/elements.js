// @ts-check
// The elements of the v3 view, with their types.

/**
 * Returns the element with the id `v3-NAME`.
 * @template {HTMLElement} T
 * @param {string} name
 * @param {new () => T} type
 */
export function typed(name, type) {
  const found = document.getElementById(`v3-${name}`);
  if (!(found instanceof type)) throw new Error(`The page has no ${type.name} v3-${name}.`);
  return found;
}

/** @param {string} name */
export const part = (name) => typed(name, HTMLElement);

/** @param {string} name */
export const input = (name) => typed(name, HTMLInputElement);
