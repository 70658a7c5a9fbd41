// @ts-check
// Keys and values of the v3 API, which are any bytes, as text and back.

/** @typedef {string} Bytes One character for each byte, as `atob` returns them. They compare in byte order. */

/** A character in UTF-8, or any single byte. */
const CHARACTER = new RegExp([
  '[\xc2-\xdf][\x80-\xbf]',
  '(?:\xe0[\xa0-\xbf]|[\xe1-\xec\xee\xef][\x80-\xbf]|\xed[\x80-\x9f])[\x80-\xbf]',
  '(?:\xf0[\x90-\xbf]|[\xf1-\xf3][\x80-\xbf]|\xf4[\x80-\x8f])[\x80-\xbf]{2}',
  '[^ -~]',
].join('|'), 'g');

/** Characters that have no glyph, or change how the text around them is shown. */
const INVISIBLE = /[\p{C}\p{Zl}\p{Zp}]/u;

/** The length of the start of a value that a row shows. */
const PREVIEW_MAX = 200;

const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/**
 * Decodes UTF-8; returns null for other bytes.
 * @param {Bytes} bytes
 */
function decode(bytes) {
  try {
    return decoder.decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0)));
  } catch {
    return null;
  }
}

/**
 * Encodes a text as UTF-8.
 * @param {string} text
 * @returns {Bytes}
 */
export const fromText = (text) => Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join('');

/**
 * Returns the text of a value if a text field shows and keeps all of it, and otherwise null.
 * @param {Bytes} bytes
 */
export function toText(bytes) {
  const text = decode(bytes);
  return text === null || /[^\P{Cc}\n\t]/u.test(text) ? null : text;
}

/**
 * Writes a backslash as `\\`, and each byte that is not part of a visible character as `\xNN`.
 * @param {Bytes} bytes
 * @param {string} kept Control characters that stay as they are.
 */
export function toEscaped(bytes, kept = '') {
  const escape = (/** @type {string} */ byte) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, '0')}`;
  return bytes.replaceAll('\\', '\\\\').replace(CHARACTER, (character) => {
    if (kept.includes(character)) return character;
    const text = character.length > 1 ? decode(character) : null;
    return text === null || INVISIBLE.test(text) ? Array.from(character, escape).join('') : text;
  });
}

/**
 * Reverses `toEscaped`; throws for any other use of a backslash.
 * @param {string} text
 * @returns {Bytes}
 */
export function fromEscaped(text) {
  return fromText(text).replace(/\\(\\|x[0-9a-fA-F]{2})?/g, (_, escape) => {
    if (!escape) throw new Error('A backslash must be followed by another, or by x and two hexadecimal digits.');
    return escape === '\\' ? escape : String.fromCharCode(parseInt(escape.slice(1), 16));
  });
}

/**
 * Returns a value for display: as it is if it is text, and otherwise escaped.
 * @param {Bytes} bytes
 */
export const toDisplay = (bytes) => toText(bytes) ?? toEscaped(bytes, '\n');

/**
 * Returns the start of a value, for display in one line.
 * @param {Bytes} bytes
 */
export function toPreview(bytes) {
  // A character that the cut splits must not make the text look binary.
  const start = bytes.length > PREVIEW_MAX ? bytes.slice(0, PREVIEW_MAX).replace(/[\xc0-\xff][\x80-\xbf]*$/, '') : bytes;
  return toDisplay(start).replaceAll('\n', ' ');
}
