// The recommended rules: for a browser below src/ and in the book, and for Node.js elsewhere.

const js = require('@eslint/js');
const globals = require('globals');

const browser = ['src/**', 'tests/docs/**'];

module.exports = [
  js.configs.recommended,
  { files: browser, languageOptions: { globals: globals.browser } },
  { ignores: browser, languageOptions: { globals: globals.node } },
];
