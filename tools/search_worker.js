// The search of the manual's site. build_site.py appends this file to MiniSearch (BM25 ranking) and lunr (English stems
// and stop words), and installs the result over Zensical's worker, which requires every word of a query in one section.
// Here any word may match. Each page is one hit, which links to its best section.

const MESSAGE = { setup: 0, ready: 1, query: 2, result: 3 }; // Zensical's message types.
const MAX_HITS = 30;
const WORD_OR_MARKUP = /<[^>]*>|&#?\w+;|([\p{L}\p{N}]+)/gu;

let sections, sectionIndex, pageIndex;

const wordMatches = (html) => [...html.matchAll(WORD_OR_MARKUP)].filter((match) => match[1]);
const tokenize = (html) => wordMatches(html).map((match) => match[1]);
const pageOf = (section) => section.location.split("#")[0];

const stems = new Map();
function stem(word) {
  if (!stems.has(word)) stems.set(word, lunr.stemmer(new lunr.Token(word.toLowerCase())).toString());
  return stems.get(word);
}

// A word in capitals, such as GET, is a command.
const isStopWord = (word) => !/^[A-Z]{2,}$/.test(word) && !lunr.stopWordFilter(word.toLowerCase());

// Adjacent words are also indexed as pairs, so "out of memory" prefers that phrase to any other mention of memory.
const pairsOf = (words) => words.slice(1).map((word, i) => `_${stem(words[i])}_${stem(word)}`);
const termsOf = (words) => [...words.map(stem), ...pairsOf(words)];
const isPair = (term) => term.startsWith("_");

function indexOf(documents, boost) {
  const searchOptions = { boost, bm25: { k: 1.2, b: 0.7, d: 0 }, tokenize: (query) => query.split(" ") };
  const fields = Object.keys(boost);
  const index = new MiniSearch({ fields, tokenize: (html) => termsOf(tokenize(html)), searchOptions });
  index.addAll(documents);
  return index;
}

function buildIndexes() {
  const pages = new Map();
  for (const section of sections) {
    const id = pageOf(section);
    const intro = section.text.split("</p>")[0];
    if (!pages.has(id)) pages.set(id, { id, title: section.title, intro, headings: "", text: "" });
    pages.get(id).headings += ` ${section.title}`;
    pages.get(id).text += ` ${section.text}`;
  }
  sectionIndex = indexOf(sections, { title: 1.2, text: 1 });
  pageIndex = indexOf([...pages.values()], { title: 0.7, intro: 0.5, headings: 0.3, text: 1 });
}

// MiniSearch multiplies BM25 by the number of matched words, which lets several common words outweigh a rare one.
// Use the square root instead.
const scoreOf = (hit) => (hit.score / hit.queryTerms.length) * Math.sqrt(hit.queryTerms.filter((t) => !isPair(t)).length);

// Weights by tab of the menu. Pages such as the changelog mention every topic, so guides come before them.
const TAB_WEIGHTS = { Reference: 0.85, Contributing: 0.7, Project: 0.7 };
const weightOf = ({ path }) => TAB_WEIGHTS[path?.[0]] ?? 1;

// Return the best section of each page, ordered by the sum of its score and the page's.
function search(input) {
  const words = tokenize(input);
  if (words.length === 0) return [];
  if (!pageIndex) buildIndexes(); // Not at setup: from file://, that would block every page as it loads.
  const keywords = words.every(isStopWord) ? words : words.filter((word) => !isStopWord(word));
  const pairs = pairsOf(words).filter((_, i) => keywords.includes(words[i]) || keywords.includes(words[i + 1]));
  const query = [...keywords.map(stem), ...pairs].join(" ");
  const isUnknown = (term) => !isPair(term) && pageIndex.search(term).length === 0;
  const options = {
    prefix: (term) => (term.length > 3 && !isPair(term)) || isUnknown(term),
    boostTerm: (term) => (isPair(term) ? 0.3 : 1),
    fuzzy: (term) => term.length > 3 && isUnknown(term) && 0.25,
    weights: { prefix: 0.2, fuzzy: 0.2 },
  };
  const pageScores = new Map(pageIndex.search(query, options).map((hit) => [hit.id, scoreOf(hit)]));
  const best = new Map();
  for (const hit of sectionIndex.search(query, options)) {
    const page = pageOf(sections[hit.id]);
    const score = (scoreOf(hit) + pageScores.get(page)) * weightOf(sections[hit.id]);
    if (!best.has(page) || score > best.get(page).score) best.set(page, { ...hit, score });
  }
  return [...best.values()].sort((a, b) => b.score - a.score).slice(0, MAX_HITS);
}

// Return a hit in the theme's format, with the ranges to highlight.
function itemOf({ id, terms }) {
  const matches = ["title", "text"].map((field) => {
    const ranges = wordMatches(sections[id][field])
      .filter((match) => terms.includes(stem(match[1])))
      .map(({ index, 1: word }) => ({ start: index, end: index + word.length, value: word.length }));
    return { field, value: { highlight: { ranges } } };
  });
  return { id, matches };
}

self.onmessage = ({ data: { type, data } }) => {
  if (type === MESSAGE.setup) {
    sections = data.items.map((item, id) => ({ ...item, id }));
    self.postMessage({ type: MESSAGE.ready });
  } else if (type === MESSAGE.query) {
    const items = search(data.input).map(itemOf);
    self.postMessage({ type: MESSAGE.result, data: { items, pagination: { total: items.length } } });
  }
};
