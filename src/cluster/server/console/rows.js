// A list of any length, of which only the visible rows are in the document.

/** How many rows are drawn above and below the visible ones. */
const MARGIN = 10;

/** A scrolling list with a selected row, usable by pointer and keyboard. Each item has a unique `key`. */
export class Rows {
  #viewport;
  #space;
  #actions;
  #items = [];
  #drawn = [];
  #selectedKey = null;
  #selected = -1;
  #scheduled = false;

  /**
   * `actions.create()` returns an empty row and `actions.draw(row, item)` fills it; `actions.open(item)` and
   * `actions.leave()` are called for Enter and Backspace.
   */
  constructor(viewport, actions) {
    this.#viewport = viewport;
    this.#actions = actions;
    this.#space = document.createElement('div');
    this.#space.className = 'space';
    this.#space.setAttribute('role', 'rowgroup');
    viewport.append(this.#space);
    viewport.addEventListener('scroll', () => this.redraw(), { passive: true });
    viewport.addEventListener('keydown', (event) => this.#press(event));
    new ResizeObserver(() => this.redraw()).observe(viewport);
  }

  /** Show these items; the selected one stays selected. */
  show(items) {
    this.#items = items;
    this.#selected = items.findIndex((item) => item.key === this.#selectedKey);
    this.redraw();
  }

  /** Select the item with this key, and scroll to it; to the first row if there is none. */
  select(key) {
    this.#selectedKey = key;
    this.#selected = this.#items.findIndex((item) => item.key === key);
    this.#space.style.height = `${this.#items.length * this.#height}px`;
    if (this.#selected < 0) this.#viewport.scrollTop = 0;
    else this.#scrollTo(this.#selected);
    this.redraw();
  }

  /** The selected item, if any. */
  get selected() {
    return this.#items[this.#selected];
  }

  /** Draw the visible rows again with the next frame. */
  redraw() {
    if (this.#scheduled) return;
    this.#scheduled = true;
    requestAnimationFrame(() => {
      this.#scheduled = false;
      this.#draw();
    });
  }

  get #height() {
    return parseFloat(getComputedStyle(this.#viewport).getPropertyValue('--row'));
  }

  #draw() {
    const height = this.#height;
    const { scrollTop, clientHeight } = this.#viewport;
    const first = Math.max(0, Math.floor(scrollTop / height) - MARGIN);
    const last = Math.min(this.#items.length, Math.ceil((scrollTop + clientHeight) / height) + MARGIN);
    const needed = Math.ceil(clientHeight / height) + 2 * MARGIN + 2;
    while (this.#drawn.length < needed) {
      const row = this.#actions.create();
      row.setAttribute('role', 'row');
      this.#drawn.push(row);
      this.#space.append(row);
    }
    this.#space.style.height = `${this.#items.length * height}px`;
    this.#viewport.setAttribute('aria-rowcount', this.#items.length);
    // An item keeps its row while the list scrolls, so that each frame changes few of them.
    const unused = new Set(this.#drawn);
    for (let index = first; index < last; index += 1) {
      const row = this.#drawn[index % this.#drawn.length];
      unused.delete(row);
      this.#place(row, index, height);
    }
    unused.forEach((row) => { row.hidden = true; });
    if (this.#selected >= 0) this.#viewport.setAttribute('aria-activedescendant', `${this.#viewport.id}-${this.#selected}`);
    else this.#viewport.removeAttribute('aria-activedescendant');
  }

  #place(row, index, height) {
    row.hidden = false;
    row.id = `${this.#viewport.id}-${index}`;
    row.style.transform = `translateY(${index * height}px)`;
    row.setAttribute('aria-rowindex', index + 1);
    row.setAttribute('aria-selected', index === this.#selected);
    this.#actions.draw(row, this.#items[index]);
  }

  #scrollTo(index) {
    const height = this.#height;
    const { scrollTop, clientHeight } = this.#viewport;
    if (index * height < scrollTop) this.#viewport.scrollTop = index * height;
    else if ((index + 1) * height > scrollTop + clientHeight) {
      this.#viewport.scrollTop = (index + 1) * height - clientHeight;
    }
  }

  #press(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const page = Math.max(1, Math.floor(this.#viewport.clientHeight / this.#height) - 1);
    const steps = {
      ArrowDown: 1, ArrowUp: -1, PageDown: page, PageUp: -page, Home: -Infinity, End: Infinity,
    };
    if (event.key in steps && this.#items.length > 0) {
      const next = Math.max(0, Math.min(this.#items.length - 1, this.#selected + steps[event.key]));
      this.#selected = next;
      this.#selectedKey = this.#items[next].key;
      this.#scrollTo(next);
      this.redraw();
    } else if (event.key === 'Enter' && this.selected) this.#actions.open(this.selected);
    else if (event.key === 'Backspace') this.#actions.leave();
    else return;
    event.preventDefault();
  }
}
