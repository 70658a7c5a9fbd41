// @ts-check
// Ranks the results of the book's search. tests/docs/book adds this script to each page.
//
// mdBook counts every word that begins with a word of the query, so long tables outrank the section that answers a
// question. This script replaces only the ranking: mdBook still loads the sections and shows the results.
'use strict';

(() => {
  /** @typedef {{title: string, breadcrumbs: string, body: string}} Text A section as mdBook stores it. */
  /** @typedef {ReturnType<typeof parseSection>} Section */
  /** @typedef {{heading: string[], page: string[], body: string[]}} Fields The terms by which a section is scored. */
  /** @typedef {{forms: Map<string, number>, rarity: number}} Concept A word of the query, and the weight of each term that matches it. */

  /** The page's globals, in which mdBook keeps `elasticlunr` and `search`, and the build puts `subjects` from subjects.txt. */
  const mdbook = /** @type {any} */ (globalThis);

  const STOP_WORDS = new Set(`
    a about already an and any are as at be been by can could did do does etcdctl for from go had happen happens has
    have how i if in into is it its just make me much my need of on or our oxetcd put should so some still take
    that the their them then there these this to us use want was way we were what when where which who why will with
    would you your`.trim().split(/\s+/));

  /** Groups of words that match each other, with less weight than the word itself. */
  const SYNONYMS = [
    'host node machine server', 'member node server', 'daemon service app', 'config configuration setting option',
    'command script', 'directory folder dir', 'log journal output', 'backup snapshot', 'address ip', 'tls ssl https',
    'password secret', 'error mistake', 'failed failure dead crash broken', 'hang stuck', 'limit maximum',
    'daily nightly', 'old previous prev', 'another other different', 'hand manually', 'add create new',
    'change update modify edit', 'remove delete rm uninstall', 'read get', 'list ls show see print',
    'check validate test verify', 'run execute', 'trigger fire', 'start boot', 'watch wait', 'expire ttl',
    'render generate', 'quote escape', 'preview dry', 'restore recover recovery', 'undo revert rollback',
    'export dump', 'import load', 'migrate move switch',
  ];

  /** The factor of a section's score, from the first pattern that matches its URL. @type {[RegExp, number][]} */
  const PRIORS = [
    // These pages mention most topics, but explain how to do none.
    [/(tasks|performance|SECURITY)\.html/, 0.7],
    // These repeat the common tasks for sites, or for another special setup.
    [/site|run\/(services|deploy|secrets|patroni)|adopt|ansible|kubernetes|flatcar|fleet\.html/, 0.8],
    // A guide comes before the reference.
    [/^docs\/(start|run|operate|security)\//, 1.15],
  ];

  // BM25's parameters k1 and b, and how many occurrences in the body equal one in the heading.
  const SATURATION = 2;
  const LENGTH_NORMALIZATION = 0.4;
  const HEADING_OCCURRENCES = 3;

  // The weight of a synonym or a completion, and the parameters of what `rank` adds to BM25.
  const INEXACT_WEIGHT = 0.7;
  const HEADING_BONUS = 1;
  const VERBATIM_BONUS = 1;

  /** The stem of each word that was parsed. @type {Map<string, string>} */
  const stems = new Map();

  /** Replaces elasticlunr's ranking, which remains the fallback if mdBook changes or nothing matches. */
  function install() {
    const prototype = mdbook.elasticlunr?.Index?.prototype;
    if (!prototype?.search) return;
    document.removeEventListener('load', install, true);

    const fallback = prototype.search;
    /** @type {Section[] | undefined} */
    let sections;
    prototype.search = function (/** @type {string} */ query, /** @type {object} */ options) {
      try {
        sections ??= Object.entries(this.documentStore.docs).map(([ref, doc]) => parseSection(ref, doc));
        const results = rank(sections, query);
        if (results.length > 0) return results;
      } catch (error) {
        console.warn("Using mdBook's own ranking.", error);
      }
      return fallback.call(this, query, options);
    };
  }

  /** @param {string} ref @param {Text} doc */
  function parseSection(ref, doc) {
    const url = mdbook.search.doc_urls[ref];
    const subjects = /** @type {string[]} */ (mdbook.subjects[url] ?? []).map(toTerms);
    const headings = [toTerms(doc.title), ...subjects];
    const page = toTerms(doc.breadcrumbs.split(' » ').slice(0, -1).join(' '));
    const body = [...toTerms(doc.body), ...subjects.flat()];
    const text = `${doc.title} ${doc.body}`.toLowerCase();
    const prior = PRIORS.find(([pattern]) => url.match(pattern))?.[1] ?? 1;
    return { ref, doc, headings, page, body, text, prior, terms: new Set([...headings.flat(), ...page, ...body]) };
  }

  /** Splits a text into words. A negation such as "won't" becomes "not", and "back up" becomes "backup". @param {string} text */
  function toWords(text) {
    const plain = text.toLowerCase()
      .replace(/\b(cannot|\w+n['’]t)\b/g, 'not')
      .replace(/['’]s\b/g, '')
      .replace(/\b(back|roll) (up|back|out)\b/g, '$1$2');
    return plain.match(/[a-z0-9]+/g) ?? [];
  }

  /** @param {string} text */
  function toTerms(text) {
    return toWords(text).filter((word) => !STOP_WORDS.has(word)).map((word) => {
      const stem = stems.get(word) ?? String(mdbook.elasticlunr.stemmer(word));
      stems.set(word, stem);
      return stem;
    });
  }

  /** Returns the matching sections, best first, in the form of elasticlunr. @param {Section[]} sections @param {string} query */
  function rank(sections, query) {
    const concepts = parseQuery(sections, query);
    const averageLength = sum(sections.map((section) => section.body.length)) / sections.length;
    const wanted = concepts.flatMap(({ forms }) => [...forms.keys()]);
    const matching = sections.filter((section) => wanted.some((term) => section.terms.has(term)));

    return matching.map((section) => {
      // Try each subject in place of the heading, and take the best, because a question is about one subject.
      let score = section.prior * Math.max(...section.headings.map((heading) => {
        const fields = { heading, page: section.page, body: section.body };
        return scoreBm25(fields, concepts, averageLength) * (1 + HEADING_BONUS * scoreHeading(fields, concepts));
      }));

      // Prefer the section that has a pasted message or name as it is, and one that has more than a heading.
      if (toWords(query).length > 1 && section.text.includes(query.toLowerCase())) score *= 1 + VERBATIM_BONUS;
      if (section.body.length === 0) score /= 2;
      return { ref: section.ref, doc: section.doc, score };
    }).sort((first, second) => second.score - first.score);
  }

  /** @param {Section[]} sections @param {string} query @returns {Concept[]} */
  function parseQuery(sections, query) {
    const frequency = (/** @type {string} */ term) => sections.filter((section) => section.terms.has(term)).length;
    const lastWord = toWords(query).at(-1) ?? '';

    return [...new Set(toTerms(query))].map((term) => {
      const related = SYNONYMS.map(toTerms).filter((group) => group.includes(term)).flat();
      // Complete the last word if the manual lacks it, because the reader is probably still typing.
      if (term === stems.get(lastWord) && frequency(term) === 0) {
        related.push(...[...stems].filter(([word]) => word.startsWith(lastWord)).map(([, stem]) => stem));
      }
      const forms = new Map(related.map((form) => [form, INEXACT_WEIGHT])).set(term, 1);

      // Count the most common form, so that a rare synonym of a common word does not dominate the query.
      const count = Math.max(...[...forms.keys()].map(frequency));
      const inverseFrequency = Math.log(1 + (sections.length - count + 0.5) / (count + 0.5));

      // Take the root, because a word of a question that is rare in the manual is often just an everyday word.
      return { forms, rarity: Math.sqrt(inverseFrequency) };
    });
  }

  /** @param {Fields} fields @param {Concept[]} concepts @param {number} averageLength */
  function scoreBm25({ heading, page, body }, concepts, averageLength) {
    const length = 1 - LENGTH_NORMALIZATION + LENGTH_NORMALIZATION * body.length / averageLength;
    return sum(concepts.map((concept) => {
      const inBody = sum(body.map((term) => concept.forms.get(term) ?? 0)) / length;
      const occurrences = HEADING_OCCURRENCES * bestMatch(concept, heading) + bestMatch(concept, page) + inBody;
      return concept.rarity * occurrences / (occurrences + SATURATION);
    }));
  }

  /** Scores from 0 to 1 how well the heading and the query cover each other. @param {Fields} fields @param {Concept[]} concepts */
  function scoreHeading({ heading, page }, concepts) {
    const asked = heading.map((term) => Math.max(...concepts.map(({ forms }) => forms.get(term) ?? 0)));
    const shareOfHeading = sum(asked) / (heading.length || 1);
    const shareOfQuery = cover(concepts, [...heading, ...page]) / sum(concepts.map(({ rarity }) => rarity));
    return shareOfHeading * shareOfQuery;
  }

  /** Adds up the rarity of the concepts that occur in the terms. @param {Concept[]} concepts @param {string[]} terms */
  function cover(concepts, terms) {
    return sum(concepts.map((concept) => concept.rarity * bestMatch(concept, terms)));
  }

  /** @param {Concept} concept @param {string[]} terms */
  function bestMatch({ forms }, terms) {
    return terms.reduce((best, term) => Math.max(best, forms.get(term) ?? 0), 0);
  }

  /** @param {number[]} numbers */
  function sum(numbers) {
    return numbers.reduce((total, number) => total + number, 0);
  }

  // Install as soon as elasticlunr has loaded, because a link with `?search=` may search before the page's last script runs.
  document.addEventListener('load', install, true);
})();
