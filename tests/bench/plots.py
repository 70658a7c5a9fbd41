"""The plots of docs/reference/performance.md, as SVG."""
import math
import os
import re
import statistics

from tables import number

SIDES = {"oxetcd": "#c2410c", "etcd": "#2563eb"}
WIDTH, HEIGHT, LEFT, TOP, RIGHT, BOTTOM = 640, 320, 70, 40, 35, 45

# What grows: the title, the names of the works that are its points, and the quantity and unit of each plot.
MEMORY = {"memory": ("resident memory, MB", "resident memory, MB")}
PLOTS = {
    "keys": ("One member, PUT with 64 connections", r"([\d,]+) keys", MEMORY),
}


def write(docs, results):
    """Write each plot that has points; returns the Markdown that shows them."""
    links = []
    for across, (title, pattern, kinds) in PLOTS.items():
        works = {work: int(match[1].replace(",", "")) for work in results.works
                 if (match := re.fullmatch(pattern, work))}
        for kind, (quantity, up) in kinds.items():
            lines = {side: [(x, statistics.median(values)) for work, x in works.items()
                            if (values := results.get(work, quantity, side))] for side in SIDES}
            if any(lines.values()):
                name = f"performance-{kind}-{across}.svg"
                plot(os.path.join(docs, name), title, across, up, lines)
                links.append(f"![{kind.capitalize()} against {across}]({name})")
    return "\n\n".join(links)


def ticks(low, high):
    """Powers of ten and their halves, from below `low` to above `high`."""
    steps = [factor * 10.0**power for power in range(-3, 8) for factor in (1, 2, 5)]
    first = max(step for step in steps if step <= low)
    last = min(step for step in steps if step >= high)
    return [step for step in steps if first <= step <= last]


def plot(path, title, across, up, lines):
    """Lines of (x, y) for each side, with logarithmic axes."""
    points = [point for line in lines.values() for point in line]
    xs, ys = sorted({x for x, _ in points}), ticks(min(y for _, y in points), max(y for _, y in points))

    def at(value, values, start, length):
        span = math.log(values[-1] / values[0]) or 1
        return start + length * math.log(value / values[0]) / span

    def locate(x, y):
        return (at(x, xs, LEFT, WIDTH - LEFT - RIGHT), at(y, ys, HEIGHT - BOTTOM, TOP + BOTTOM - HEIGHT))

    def text(x, y, content, anchor="middle", fill="#777"):
        return '<text x="%.0f" y="%.0f" text-anchor="%s" fill="%s">%s</text>' % (x, y, anchor, fill, content)

    parts = ['<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12">'
             % (WIDTH, HEIGHT), text(LEFT, 20, title, "start"), text((LEFT + WIDTH) / 2, HEIGHT - 8, across)]
    for y in ys:
        height = locate(xs[0], y)[1]
        parts += ['<path d="M%d %.1fH%d" stroke="#7774"/>' % (LEFT, height, WIDTH - RIGHT),
                  text(LEFT - 8, height + 4, number(y), "end")]
    parts += [text(locate(x, ys[0])[0], HEIGHT - 27, number(x)) for x in xs]
    for index, (side, line) in enumerate(lines.items()):
        path_ = " ".join("%.1f,%.1f" % locate(x, y) for x, y in sorted(line))
        parts += ['<polyline points="%s" fill="none" stroke="%s" stroke-width="2"/>' % (path_, SIDES[side]),
                  text(WIDTH - RIGHT - 70 * index, 20, side, "end", SIDES[side])]
    parts.append(text(12, HEIGHT / 2, up).replace("<text ", '<text transform="rotate(-90 12 %d)" ' % (HEIGHT / 2)))
    with open(path, "w", encoding="utf-8") as file:
        file.write("\n".join(parts + ["</svg>"]) + "\n")
