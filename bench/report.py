"""Writes docs/benchmarks.md and its charts from benchmarks.md.in and the saved results.

With the names of groups, it prints all figures of those groups instead.
"""

import argparse
import sys
from html import escape
from pathlib import Path
from statistics import median
from string import Template
from typing import Any

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE / "lib"))

import results  # noqa: E402

Samples = list[dict[str, Any]]
Workloads = dict[str, dict[str, Samples]]  # by title and library
Run = dict[str, Any]  # a file of results.py

DOCS = HERE.parent / "docs"
COLUMNS = {
    "arrivals_s": "Arrivals/s",
    "grants_s": "Grants/s",
    "of_capacity": "Share of capacity",
    "served": "Other carts served",
    "cart_wait_ms": "Their median wait, ms",
    "sales_s": "Sales/s",
    "requests_s": "Requests/s",
    "late_ms": "Latest refusal, ms late",
    "errors": "Store errors",
    "held": "Held locks",
    "free_ms": "Free lock, p99 ms",
    "drain_ms": "Crowd gone after, ms",
    "few_waiters_us": "100 waiters, µs",
    "many_waiters_us": "5,000 waiters, µs",
    "handoffs_s": "Handoffs/s",
    "max_wait_ms": "Longest wait, ms",
    "requests": "Requests",
    "renewal_requests": "Renewal requests",
    "resumed_ms": "First grant after the end, ms",
    "handoff_ms": "Median wait, ms",
    "client_us": "Client CPU, µs",
    "server_us": "Server CPU, µs",
    "client_ms": "Client CPU, ms",
    "server_ms": "Server CPU, ms",
    "rss_mb": "Client RSS, MiB",
    "granted_twice": "Granted twice",
    "renewal_ms": "Promotion to renewal, ms",
    "lost": "Locks lost",
    "error": "Failed samples",
    "reads": "Server reads per 100 grants",
    "allocated": "Bytes allocated",
    "total_ms": "Until the last ends, ms",
    "instructions_k": "Instructions, thousands",
    "connections": "Connections",
}
GROUPS = {
    "web": "ASP.NET Core",
    "dotnet": ".NET",
    "semaphore": ".NET",
    "flash_sale": "Flash sale",
    "shop": "Carts",
    "python": "Python",
    "postgresql": "PostgreSQL",
    "redis": "Redis",
    "instructions": "Instructions",
    "topologies": "Sentinel and Cluster",
    "failover": "Failover",
    "redlock": "Redlock",
    "etcd": "etcd",
    "etcd_semaphore": "etcd",
    "zookeeper": "ZooKeeper",
    "zookeeper_semaphore": "ZooKeeper",
    "files": "Files",
    "overload": "Overload",
    "held": "Held",
}
FEATURES = "features"  # not in GROUPS, because most of its baselines are not peers
LOSS_COLUMNS = {  # heading: the columns of which a workload has at most one
    "Grants/s": ["grants_s", "sales_s"],
    "Longest wait": ["max_wait_ms", "total_ms"],
    "Client CPU": ["client_us", "client_ms"],
    "Server CPU": ["server_us", "server_ms"],
}
TIE = 1.05
HOT = "Hot lock, 1 ms critical section"
PANELS = [  # workload of the group "dotnet", column, subtitle
    ("One caller", "grants_s", "Grants per second; more is better"),
    ("64 callers, 64 locks", "grants_s", "Grants per second; more is better"),
    (HOT, "grants_s", "Grants per second, 16 callers; more is better"),
    (HOT, "max_wait_ms", "Longest wait in ms, 16 callers; less is better"),
]
PANEL_WIDTH, PANEL_HEIGHT, LABEL_WIDTH, BAR_WIDTH, ROW_HEIGHT = 420, 156, 130, 220, 22
PLOT_LEFT, PLOT_BOTTOM, PLOT_WIDTH, PLOT_HEIGHT = 50, 250, 240, 190
LINE_COLORS = "#0969da #cf222e #1a7f37 #9a6700 #8250df #bf3989 #1b7c83 #57606a".split()


def values_of(samples, column):
    return [sample[column] for sample in samples if column in sample]


def figure(samples, column):
    """Combine the samples into one number, or None if they lack the column."""
    combine = {"lost": max, "max_wait_ms": max}.get(column, median)
    return combine(values) if (values := values_of(samples, column)) else None


def cell(samples, column):
    if not (values := values_of(samples, column)):
        return ""
    if column == "error":
        return f"{len(values)}: {values[0]}"
    if column == "granted_twice":
        return f"{sum(values)} of {len(values)}"
    if column == "of_capacity":
        return f"{median(values):.2f}"
    if column == "served":
        return f"{100 * median(values):.1f} %"
    if column in ("requests", "renewal_requests", "sales_s"):
        return f"{median(values):.1f}"
    if column in ("grants_s", "renewal_ms") and len(values) > 1:
        return f"{median(values):,.0f} ({min(values):,.0f} to {max(values):,.0f})"
    return f"{figure(samples, column):,.0f}"


def short_cell(samples: Samples, shows_cpu: bool) -> str:
    """Return the main figures of one library's samples."""
    if not samples:
        return ""
    if failed := values_of(samples, "error"):
        return f"{len(failed)} of {len(samples)} samples failed"
    if values_of(samples, "served"):
        return f"{cell(samples, 'served')} ({cell(samples, 'sales_s')})"
    if values_of(samples, "server_ms"):
        return f"{cell(samples, 'client_ms')} + {cell(samples, 'server_ms')}"
    if rates := values_of(samples, "grants_s"):
        text = f"{median(rates):,.0f} ±{(max(rates) - min(rates)) / 2 / (median(rates) or 1):.0%}"
        notes = [f"{wait_ms} ms"] if (wait_ms := cell(samples, "max_wait_ms")) else []
        if shows_cpu:
            cpu_us = [cell(samples, column) for column in ("client_us", "server_us")]
            notes.append(f"{'+'.join(filter(None, cpu_us))} µs")
        return f"{text} ({', '.join(notes)})" if notes else text
    return f"{cell(samples, 'total_ms') or cell(samples, 'handoff_ms')} ms"


def markdown(rows):
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def figures_table(header: list[str], rows: list[list[str]]) -> str:
    return markdown([header, ["---"] + ["--:"] * (len(header) - 1), *rows])


def table(workload, candidates):
    """Return a table with a row for each library, and all figures of one workload."""
    columns = [c for c in COLUMNS if any(values_of(s, c) for s in candidates.values())]
    rows = [[name, *(cell(samples, c) for c in columns)] for name, samples in candidates.items()]
    return figures_table([workload, *map(COLUMNS.get, columns)], rows)


def comparison(workloads: Workloads, title: str = "Grants/s", shows_cpu: bool = False) -> str:
    """Return a table with a row for each workload and a column for each library."""
    libraries = list(dict.fromkeys(name for row in workloads.values() for name in row))
    rows = [
        [workload, *(short_cell(candidates.get(name, []), shows_cpu) for name in libraries)]
        for workload, candidates in workloads.items()
    ]
    return figures_table([title, *libraries], rows)


def caption(run):
    text = f"{run['cores']} cores"
    if "processor" in run:
        text += f", {run['processor']}"
    if "seconds" in run:
        text += f", {run['repeats']} samples of {run['seconds']:g} s"
    return text


def captioned(text: str, *runs: Run) -> str:
    return f"{text}\n\n*{'; '.join(dict.fromkeys(map(caption, runs)))}.*"


def tables(run):
    return captioned("\n\n".join(table(*item) for item in run["workloads"].items()), run)


def compared(*runs: Run, shows_cpu: bool = False) -> str:
    workloads = {name: row for run in runs for name, row in run["workloads"].items()}
    return captioned(comparison(workloads, shows_cpu=shows_cpu), *runs)


def worst_of_overload(rows):
    """Return a sample with the worst value of each column in one store's flash sales."""
    samples = [sample for row in rows.values() for sample in row]
    return {c: max(values_of(samples, c)) for c in ("late_ms", "free_ms", "errors", "lost")}


def overloaded(rows):
    """Select the rows of a flash sale, such as "Mutex, 2 ×", whose arrivals exceed the capacity."""
    return {name: samples for name, samples in rows.items() if float(name.split()[-2]) > 1}


def is_store_table(rows):
    return any(values_of(samples, "of_capacity") for samples in rows.values())


def lowest_rates(rows: dict[str, Samples]) -> dict[str, float]:
    """Return the lowest throughput of each kind of lock in one store's overloaded flash sales."""
    rates: dict[str, list[float]] = {}
    for name, samples in overloaded(rows).items():
        rates.setdefault(name.rpartition(",")[0], []).append(figure(samples, "grants_s"))
    return {kind: min(values) for kind, values in rates.items()}


def store_tables(run: Run) -> Workloads:
    return {title: rows for title, rows in run["workloads"].items() if is_store_table(rows)}


def flash_sale_table(run: Run) -> str:
    """Return a table with a column for each store: its throughput, and its worst side effects."""
    stores = store_tables(run)
    rates = [lowest_rates(rows) for rows in stores.values()]
    worst = [worst_of_overload(rows) for rows in stores.values()]
    rows = [
        [kind, *(f"{store[kind]:,.0f}" if kind in store else "" for store in rates)]
        for kind in dict.fromkeys(kind for store in rates for kind in store)
    ]
    rows += [[COLUMNS[c], *(cell([sample], c) for sample in worst)] for c in worst[0]]
    return captioned(figures_table(["Grants/s", *stores], rows), run)


def shop_table(run: Run) -> str:
    workloads = {name: row for name, row in run["workloads"].items() if name.endswith(" 2 ×")}
    return captioned(comparison(workloads, "Other carts served (sales/s)"), run)


def topologies_table(run: Run) -> str:
    (setups,) = run["workloads"].values()
    rows = {name: {"One caller": samples} for name, samples in setups.items()}
    return captioned(comparison(rows), run)


def feature_ratio(candidates: dict[str, Samples]) -> str:
    """Return pawl's rate as a multiple of the baseline's, with two significant digits."""
    ratio = figure(candidates["pawl"], "grants_s") / figure(candidates["baseline"], "grants_s")
    return f"{ratio:.{0 if ratio >= 10 else 1 if ratio >= 1 else 2}f}"


def features_table(workloads: Workloads) -> str:
    """Return a table with a row for each feature and size, and a column for each interface."""
    ratios: dict[tuple[str, str], dict[str, str]] = {}
    for title, candidates in workloads.items():
        feature, size, interface = title.split("; ")
        ratios.setdefault((feature, size), {})[interface] = feature_ratio(candidates)
    interfaces = list(dict.fromkeys(name for row in ratios.values() for name in row))
    rows = [
        [", ".join(label).capitalize(), *(row.get(name, "") for name in interfaces)]
        for label, row in ratios.items()
    ]
    return figures_table(["pawl ÷ baseline", *interfaces], rows)


def loss(candidates, column):
    """Return pawl's figure as a multiple of the best peer's, or "" unless that peer is better."""
    figures = {name: figure(samples, column) for name, samples in candidates.items()}
    peers = [
        (value, name) for name, value in figures.items() if value and not name.startswith("pawl")
    ]
    if not peers or not figures.get("pawl"):
        return ""
    is_rate = column in LOSS_COLUMNS["Grants/s"]
    best, name = max(peers) if is_rate else min(peers)
    ratio = figures["pawl"] / best
    is_behind = ratio < 1 / TIE if is_rate else ratio > TIE
    return f"{ratio:.2f} × {name}" if is_behind else ""


def losses(workloads):
    """Return a table of the workloads in which a peer beats pawl."""
    rows = [["Workload", *LOSS_COLUMNS], ["---"] * (1 + len(LOSS_COLUMNS))]
    for workload, candidates in workloads.items():
        cells = [
            "".join(loss(candidates, column) for column in columns)
            for columns in LOSS_COLUMNS.values()
        ]
        if any(cells):
            rows.append([workload, *cells])
    return markdown(rows)


def sections(runs: dict[str, Run]) -> dict[str, str]:
    """Return the tables of the page by their names in the template."""
    current = {
        f"{section}: {name}": candidates
        for group, section in GROUPS.items()
        for name, candidates in runs[group]["workloads"].items()
    }
    return {
        "losses": losses(current),
        "dotnet": compared(runs["dotnet"], runs["semaphore"], shows_cpu=True),
        "flash_sale": flash_sale_table(runs["flash_sale"]),
        "shop": shop_table(runs["shop"]),
        "topologies": topologies_table(runs["topologies"]),
        "features": captioned(features_table(runs[FEATURES]["workloads"]), runs[FEATURES]),
        **{group: compared(runs[group], shows_cpu=True) for group in ("web", "python")},
        **{group: compared(runs[group]) for group in ("postgresql", "redis")},
        "instructions": tables(runs["instructions"]),
    }


def panel(title, subtitle, figures):
    yield f'<text x="16" y="24" font-weight="bold">{escape(title)}</text>'
    yield f'<text x="16" y="42" fill="#57606a">{escape(subtitle)}</text>'
    for row, (name, value) in enumerate(figures.items()):
        y, width = 68 + row * ROW_HEIGHT, max(round(BAR_WIDTH * value / max(figures.values())), 1)
        color = "#0969da" if name == "pawl" else "#afb8c1"
        yield (
            f'<text x="{LABEL_WIDTH - 8}" y="{y}" text-anchor="end">{escape(name)}</text>'
            f'<rect x="{LABEL_WIDTH}" y="{y - 12}" width="{width}" height="16" fill="{color}"/>'
            f'<text x="{LABEL_WIDTH + width + 6}" y="{y}">{value:,.0f}</text>'
        )


def image(panels, panel_height, footnote, n_columns=2, panel_width=PANEL_WIDTH):
    """Return an SVG image with the panels in a grid."""
    height = len(panels) // n_columns * panel_height + ROW_HEIGHT
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{n_columns * panel_width}" '
        f'height="{height}" font-family="sans-serif" font-size="13">',
        '<rect width="100%" height="100%" fill="white"/>',
    ]
    for i, elements in enumerate(panels):
        row, column = divmod(i, n_columns)
        lines += [
            f'<g transform="translate({column * panel_width} {row * panel_height})">',
            *elements,
            "</g>",
        ]
    lines.append(f'<text x="16" y="{height - 10}" font-size="11" fill="#57606a">{footnote}</text>')
    return "\n".join([*lines, "</svg>\n"])


def chart(run):
    """Return the bar charts of the .NET run."""
    panels = []
    for workload, column, subtitle in PANELS:
        figures = {
            name: figure(samples, column) for name, samples in run["workloads"][workload].items()
        }
        panels.append(panel(workload, subtitle, figures))
    return image(panels, PANEL_HEIGHT, f".NET and one Redis on the same machine. {caption(run)}.")


def plot(title, curves, subtitle="Grants per second against arrivals per second", width=PLOT_WIDTH):
    """Yield a line chart of {name: [(arrivals, grants), ...]}."""
    max_x, max_y = map(max, zip(*(point for points in curves.values() for point in points)))

    def place(x, y):
        return round(PLOT_LEFT + width * x / max_x), round(PLOT_BOTTOM - PLOT_HEIGHT * y / max_y)

    yield from panel(title, subtitle, {})
    for grants in range(0, int(round(max_y, -1)) + 1, 50):
        x, y = place(0, grants)
        yield f'<path d="M{x} {y}h{width}" stroke="#d0d7de"/>'
        yield f'<text x="{x - 6}" y="{y + 4}" text-anchor="end">{grants}</text>'
    for arrivals in range(0, int(max_x) + 1, 500):
        x, y = place(arrivals, 0)
        yield f'<text x="{x}" y="{y + 18}" text-anchor="middle">{arrivals:,}</text>'
    from_top = sorted(curves.items(), key=lambda curve: max(curve[1])[1], reverse=True)
    for row, ((name, points), color) in enumerate(zip(from_top, LINE_COLORS)):
        places = [place(*point) for point in sorted(points)]
        path = "L".join(f"{x} {y}" for x, y in places)
        yield f'<path d="M{path}" fill="none" stroke="{color}" stroke-width="2"/>'
        yield from (f'<circle cx="{x}" cy="{y}" r="3" fill="{color}"/>' for x, y in places)
        x, y = place(max_x, max_y)
        yield f'<text x="{x + 12}" y="{y + 4 + row * ROW_HEIGHT}" fill="{color}">{name}</text>'


def flash_sale_plots(run):
    """Return the curves of each line chart by its title."""
    plots, stores = {}, {}
    for title, rows in run["workloads"].items():
        for row, samples in rows.items():
            point = figure(samples, "arrivals_s"), figure(samples, "grants_s")
            if title.startswith(".NET"):
                plots.setdefault(title, {}).setdefault(row.partition(",")[0], []).append(point)
            elif row.startswith("Mutex"):
                stores.setdefault(title, []).append(point)
    plots["pawl on each store"] = stores
    return plots


def flash_sale_chart(run):
    plots = flash_sale_plots(run)
    return image(
        [plot(title, curves) for title, curves in plots.items()],
        PLOT_BOTTOM + 30,
        f"One lock, 5 ms of work, 1 ms round trip, 5 s wait timeout. {caption(run)}.",
        n_columns=len(plots),
    )


def readme_chart(run):
    """Return one panel of the flash sale, with labels that need no other page."""
    labels = {"hash-recipe": "Hand-written Redis lock"}
    curves = flash_sale_plots(run)[".NET on Redis, 4 processes"]
    width = 520
    elements = [
        *plot(
            "A flash sale: every request needs the same lock",
            {labels.get(name, name): points for name, points in curves.items()},
            "Requests served per second; more is better",
            width,
        ),
        f'<text x="{PLOT_LEFT + width // 2}" y="{PLOT_BOTTOM + 38}" text-anchor="middle" '
        'fill="#57606a">Requests arriving per second</text>',
    ]
    footnote = "Four .NET processes and one Redis. A request holds the lock for 5 ms, or gives up after 5 s."
    return image([elements], PLOT_BOTTOM + 54, footnote, n_columns=1, panel_width=760)


def main():
    runs = {group: results.load(results.FOLDER / f"{group}.json") for group in (*GROUPS, FEATURES)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("groups", nargs="*", help=f"any of {', '.join(runs)}")
    groups = parser.parse_args().groups
    if unknown := set(groups) - set(runs):
        parser.error(f"unknown group {', '.join(unknown)}; choose from {', '.join(runs)}")
    if groups:
        print("\n\n".join(tables(runs[group]) for group in groups))
        return
    template = Template((HERE / "benchmarks.md.in").read_text("utf-8"))
    python = runs["python"]
    page = template.substitute(
        sections(runs), python_version=python["python"], python_peer=python["peer"]
    )
    (DOCS / "benchmarks.md").write_text(page, "utf-8")
    (DOCS / "images/benchmark.svg").write_text(chart(runs["dotnet"]), "utf-8")
    (DOCS / "images/flash-sale.svg").write_text(flash_sale_chart(runs["flash_sale"]), "utf-8")
    (DOCS / "images/flash-sale-readme.svg").write_text(readme_chart(runs["flash_sale"]), "utf-8")


if __name__ == "__main__":
    main()
