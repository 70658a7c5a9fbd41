// Elements, and numbers as text.

/** The element with this id. */
export const byId = (id) => document.getElementById(id);

/**
 * Create an element. Children that are not elements become text, never markup. An attribute that is null or false is
 * left out; a function becomes a listener.
 */
export function element(tag, attributes = {}, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') made.addEventListener(name, value);
    else if (value === true) made.setAttribute(name, '');
    else if (value !== null && value !== undefined && value !== false) made.setAttribute(name, value);
  }
  made.append(...children.filter((child) => child !== null && child !== undefined));
  return made;
}

/** Set the text of an element, if it differs: an unchanged text is not announced again. */
export function setText(target, text) {
  if (target.textContent !== text) target.textContent = text;
}

/** Show a message in an element, or hide it if there is none. */
export function showMessage(target, message) {
  setText(target, message ?? '');
  target.hidden = !message;
}

/** Split a text into nodes, so that no line breaks at a hyphen of a flag such as `--api`. */
export const keepFlagsWhole = (text) => text.split(/( )(--?[a-z][\w-]*)/).map((part, index) => (
  index % 3 === 2 ? element('span', { class: 'flag' }, part) : part));

/** Put a text between links. */
export const separate = (links, between) => links.flatMap((link, index) => (index > 0 ? [between, link] : [link]));

/** Return a listener for a form that calls `submit`, unless the previous call is still running, as after a double click. */
export function submitOnce(submit) {
  let isRunning = false;
  return async (event) => {
    event.preventDefault();
    if (isRunning) return;
    isRunning = true;
    try {
      await submit();
    } finally {
      isRunning = false;
    }
  };
}

/** Call `save` when a form is submitted, which Ctrl+Enter does too. */
export function whenSubmitted(form, save) {
  form.addEventListener('submit', submitOnce(save));
  form.addEventListener('keydown', (event) => {
    if (event.key === 'Enter' && (event.ctrlKey || event.metaKey)) form.requestSubmit();
  });
}

/** An integer with separators. */
export const formatCount = (number) => number.toLocaleString('en');

/** "1 key", "2 keys". */
export function formatPlural(number, one, several = `${one}s`) {
  return `${formatCount(number)} ${number === 1 ? one : several}`;
}

/** A number with about two significant digits. */
export function formatNumber(number) {
  if (number >= 100) return formatCount(Math.round(number));
  return String(Number(number.toPrecision(2)));
}

/** A size in bytes. */
export function formatBytes(bytes) {
  if (bytes < 1024) return formatPlural(bytes, 'byte');
  if (bytes < 1024 * 1024) return `${formatNumber(bytes / 1024)} KiB`;
  return `${formatNumber(bytes / 1024 / 1024)} MiB`;
}

/** A duration in its two largest units: "45 s", "2 min 5 s", "3 h 10 min", "4 d 2 h". */
export function formatSeconds(seconds) {
  const units = [[86400, 'd'], [3600, 'h'], [60, 'min'], [1, 's']];
  const largest = units.findIndex(([size]) => seconds >= size);
  if (largest < 0) return '0 s';
  const [size, unit] = units[largest];
  const first = `${Math.floor(seconds / size)} ${unit}`;
  const next = units[largest + 1];
  const rest = next ? Math.floor((seconds % size) / next[0]) : 0;
  return rest > 0 ? `${first} ${rest} ${next[1]}` : first;
}
