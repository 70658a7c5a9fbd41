// A small plot of one number since the page was opened.

import { element, formatNumber, formatSeconds, setText } from './dom.js';

const SVG = 'http://www.w3.org/2000/svg';
const WIDTH = 240;
const HEIGHT = 36;

/** When there are more points, each two become one. */
const POINTS_MAX = 240;

export class Plot {
  #unit;
  #merge;
  #points = [];
  #each = 1;
  #merged = [];
  #line = document.createElementNS(SVG, 'path');
  #area = document.createElementNS(SVG, 'path');
  #value = element('output', {});
  #top = element('span', { class: 'top' });

  /** A plot at the end of `parent`; `unit` follows each number, and `merge` makes one number of several. */
  constructor(parent, label, unit, merge) {
    this.#unit = unit;
    this.#merge = merge;
    const svg = document.createElementNS(SVG, 'svg');
    svg.setAttribute('viewBox', `0 0 ${WIDTH} ${HEIGHT}`);
    svg.setAttribute('preserveAspectRatio', 'none');
    svg.setAttribute('aria-hidden', 'true');
    this.#area.setAttribute('class', 'area');
    this.#line.setAttribute('class', 'line');
    svg.append(this.#area, this.#line);
    svg.addEventListener('pointermove', (event) => this.#point(event.offsetX / svg.clientWidth));
    svg.addEventListener('pointerleave', () => this.#showLast());
    const caption = element('figcaption', {}, element('span', {}, label), this.#top, this.#value);
    parent.append(element('figure', { class: 'plot' }, caption, svg));
  }

  /** Add a number; null if it is not known. */
  add(number) {
    this.#merged.push(number);
    if (this.#merged.length < this.#each) return;
    this.#points.push({ time: Date.now(), number: this.#combine(this.#merged.splice(0)) });
    if (this.#points.length > POINTS_MAX) {
      this.#each *= 2;
      const pairs = this.#points.filter((_, index) => index % 2 === 1);
      this.#points = pairs.map(({ time }, index) => {
        const numbers = this.#points.slice(2 * index, 2 * index + 2).map((point) => point.number);
        return { time, number: this.#combine(numbers) };
      });
    }
    this.#draw();
  }

  #combine(numbers) {
    const known = numbers.filter((number) => number !== null);
    return known.length > 0 ? this.#merge(known) : null;
  }

  #draw() {
    const top = Math.max(...this.#points.map(({ number }) => number ?? 0));
    // A single point is a line as well.
    const points = this.#points.length === 1 ? [this.#points[0], this.#points[0]] : this.#points;
    const last = points.length - 1;
    const x = (index) => ((index / last) * WIDTH).toFixed(1);
    const y = (number) => (HEIGHT - 1 - (top > 0 ? number / top : 0) * (HEIGHT - 3)).toFixed(1);
    let [line, area, start] = ['', '', null];
    points.forEach(({ number }, index) => {
      if (number === null) {
        if (start !== null) area += `L${x(index - 1)} ${HEIGHT}Z`;
        start = null;
        return;
      }
      area += start === null ? `M${x(index)} ${HEIGHT}L${x(index)} ${y(number)}` : `L${x(index)} ${y(number)}`;
      line += `${start === null ? 'M' : 'L'}${x(index)} ${y(number)}`;
      start = index;
    });
    if (start !== null) area += `L${x(last)} ${HEIGHT}Z`;
    this.#line.setAttribute('d', line);
    this.#area.setAttribute('d', area);
    setText(this.#top, top > 0 ? `max ${this.#format(top)}` : '');
    this.#showLast();
  }

  #format(number) {
    return number === null ? 'no answer' : `${formatNumber(number)}${this.#unit}`;
  }

  #showLast() {
    const last = this.#points.at(-1);
    setText(this.#value, last ? this.#format(last.number) : '');
  }

  /** Show the number at a part of the width, from 0 to 1. */
  #point(part) {
    const point = this.#points[Math.round(part * (this.#points.length - 1))];
    if (!point) return;
    const ago = Math.round((Date.now() - point.time) / 1000);
    setText(this.#value, `${this.#format(point.number)}, ${formatSeconds(ago)} ago`);
  }
}
