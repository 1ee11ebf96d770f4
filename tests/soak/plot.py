"""Plots a soak record as SVG and as text sparklines."""
import math
from xml.sax.saxutils import escape

WIDTH, LEFT, RIGHT, HEIGHT, GAP = 1000, 60, 170, 110, 34
COLOURS = ["#0b62a4", "#d1541b", "#2f8f46", "#8e44ad", "#b8860b", "#c2185b", "#00838f", "#555555"]
BARS = "▁▂▃▄▅▆▇█"
N_POINTS = 400
N_BARS = 60

# (title, column prefix, logarithmic, relative to the end of the warm-up)
PANELS = [
    ("Resident memory, MB above the end of the warm-up", "rss", False, True),
    ("Open descriptors", "fds", False, False),
    ("Threads", "threads", False, False),
    ("Redis keys", "keys", False, False),
    ("Token counters in Redis", "counters", False, False),
    ("Redis data, MB", "data", False, False),
    ("Acquire of a free lock, ms", "acquire", True, False),
    ("Order request, ms", "order", True, False),
    ("Mean scheduling delay, ms", "processor", True, False),
    ("Late renewals, expired provisional grants and losses (cumulative)", "trouble", False, False),
    ("Failed acquires and orders (cumulative)", "failures", False, False),
]


def downsample(points, n):
    """Downsample to at most n points by averaging."""
    size = max(1, math.ceil(len(points) / n))
    groups = [points[i:i + size] for i in range(0, len(points), size)]
    return [(sum(at for at, _ in group) / len(group), sum(v for _, v in group) / len(group))
            for group in groups]


def seen(record, name):
    return [(at, v) for at, v in zip(record.times, record.columns[name]) if v is not None]


def lines_of(record, word, relative):
    """{label: points}"""
    found = {}
    for name in record.columns:
        if name.split()[0] != word:
            continue
        points = seen(record, name)
        if relative and points:
            base = next((v for at, v in points if at >= record.warm_up_s), points[-1][1])
            points = [(at, v - base) for at, v in points]
        if points:
            found[name.partition(" ")[2]] = downsample(points, N_POINTS)
    return found


def number(value):
    return f"{value:.3g}" if abs(value) < 1000 else f"{value:.0f}"


def text(x, y, words, **more):
    extra = "".join(f' {key.replace("_", "-")}="{value}"' for key, value in more.items())
    return f'<text x="{x:.1f}" y="{y:.1f}"{extra}>{escape(words)}</text>'


class Panel:
    """One chart with its top at @y."""

    def __init__(self, y, end_s, lines, logarithmic):
        self.y, self.end_s, self.lines = y, end_s, lines
        values = [v for points in lines.values() for _, v in points]
        self.scale = (lambda v: math.log10(max(v, 1e-3))) if logarithmic else float
        self.low = min(values) if logarithmic else min(0, *values)
        self.high = max(values)
        if self.scale(self.high) <= self.scale(self.low):
            self.high = self.low + 1

    def at(self, at_s, value):
        part = (self.scale(value) - self.scale(self.low)) / \
            (self.scale(self.high) - self.scale(self.low))
        return (LEFT + (WIDTH - LEFT - RIGHT) * at_s / self.end_s,
                self.y + HEIGHT * (1 - part))

    def draw(self):
        out = [f'<rect x="{LEFT}" y="{self.y}" width="{WIDTH - LEFT - RIGHT}" height="{HEIGHT}" '
               'fill="none" stroke="#ccc"/>']
        for value in (self.low, self.high):
            out.append(text(LEFT - 6, self.at(0, value)[1] + 4, number(value), text_anchor="end"))
        ends = []
        for colour, (label, points) in zip(COLOURS * 2, self.lines.items()):
            path = " ".join("%.1f,%.1f" % self.at(*point) for point in points)
            out.append(f'<polyline points="{path}" fill="none" stroke="{colour}" '
                       'stroke-width="1.3"/>')
            ends.append((self.at(*points[-1])[1], colour, f"{label} {number(points[-1][1])}"))
        return out + self.labels(sorted(ends))

    def labels(self, ends):
        """Place a label at the end of each line, without overlap."""
        step = min(13, (HEIGHT + 13) / len(ends))
        y, out = self.y - step, []
        for i, (wanted, colour, label) in enumerate(ends):
            y = min(max(wanted + 4, y + step), self.y + HEIGHT + 8 - step * (len(ends) - 1 - i))
            out.append(text(WIDTH - RIGHT + 6, y, label, fill=colour))
        return out


def draw_faults(record, y, end_s):
    """One row of dots per kind."""
    out = [text(LEFT, y - 6, "Faults", font_weight="bold")]
    faults = record.faults + record.stalls
    kinds = sorted({name for _, _, name in faults})
    for row, kind in enumerate(kinds):
        at_y = y + 8 + 13 * row
        out.append(text(WIDTH - RIGHT + 6, at_y + 4, kind))
        for begin, _, name in faults:
            if name == kind:
                x = LEFT + (WIDTH - LEFT - RIGHT) * begin / end_s
                out.append(f'<circle cx="{x:.1f}" cy="{at_y}" r="3" fill="#b00020"/>')
    return out, y + 13 * len(kinds) + GAP


def svg(record, title):
    end_s = record.times[-1]
    out, y = draw_faults(record, 60, end_s)
    top = y
    for name, word, logarithmic, relative in PANELS:
        lines = lines_of(record, word, relative)
        if lines:
            out.append(text(LEFT, y - 6, name, font_weight="bold"))
            out += Panel(y, end_s, lines, logarithmic).draw()
            y += HEIGHT + GAP
    x = LEFT + (WIDTH - LEFT - RIGHT) * record.warm_up_s / end_s
    out.append(f'<line x1="{x:.1f}" x2="{x:.1f}" y1="{top}" y2="{y - GAP}" stroke="#999" '
               'stroke-dasharray="4 3"/>')
    out.append(text(x + 4, y - GAP + 14, "end of the warm-up", fill="#666"))
    out.append(text(WIDTH - RIGHT, y - GAP + 14, f"{end_s / 60:.1f} minutes", text_anchor="end"))
    return (f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{y}" '
            'font-family="sans-serif" font-size="11"><rect width="100%" height="100%" '
            'fill="white"/>' + text(LEFT, 26, title, font_size="16") + "\n".join(out) + "</svg>\n")


def bars(record):
    """Return one sparkline per column, with its minimum, maximum and last value."""
    out = []
    for name in record.columns:
        values = [v for _, v in downsample(seen(record, name), N_BARS)]
        if values:
            low, high = min(values), max(values)
            step = (high - low) / (len(BARS) - 1) or 1
            sparkline = "".join(BARS[round((v - low) / step)] for v in values)
            out.append(f"{name:26} {sparkline:{N_BARS}} {number(low):>7} to {number(high):>7}, "
                       f"last {number(values[-1])}")
    return "\n".join(out)
