"""Writes docs/benchmarks.md and its charts from benchmarks.md.in and the saved results."""

import sys
from html import escape
from pathlib import Path
from statistics import median
from string import Template

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE / "lib"))

import results  # noqa: E402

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
    "shop": "Carts during a sale",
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
    "held": "Held locks",
}
LOSS_COLUMNS = {  # heading: the columns of which a workload has at most one
    "Grants/s": ["grants_s", "sales_s"],
    "Longest wait": ["max_wait_ms", "total_ms"],
    "Client CPU": ["client_us", "client_ms"],
    "Server CPU": ["server_us", "server_ms"],
}
TIE = 1.05
HOT = "Hot lock, 1 ms critical section"
WEB_WITHOUT_WORK = "`[Lock]`, 64 connections, no work"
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


def markdown(rows):
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def table(workload, candidates):
    columns = [c for c in COLUMNS if any(values_of(s, c) for s in candidates.values())]
    rows = [[workload, *map(COLUMNS.get, columns)], ["---"] + ["--:"] * len(columns)]
    rows += [[name, *(cell(samples, c) for c in columns)] for name, samples in candidates.items()]
    return markdown(rows)


def caption(run):
    text = f"Commit {run['commit']}, {run['date']}, {run['cores']} cores"
    if "seconds" in run:
        text += f", {run['repeats']} samples of {run['seconds']:g} s"
    return text


def tables(run):
    return "\n\n".join([f"*{caption(run)}.*", *(table(*item) for item in run["workloads"].items())])


def worst_of_overload(rows):
    """Return a sample with the worst value of each column in one store's flash sales."""
    samples = [sample for row in rows.values() for sample in row]
    worst = {"of_capacity": min(figure(row, "of_capacity") for row in overloaded(rows).values())}
    for column in ("late_ms", "errors", "free_ms", "drain_ms", "lost"):
        worst[column] = max(values_of(samples, column))
    return worst


def overloaded(rows):
    """Select the rows of a flash sale, such as "Mutex, 2 ×", whose arrivals exceed the capacity."""
    return {name: samples for name, samples in rows.items() if float(name.split()[-2]) > 1}


def is_store_table(rows):
    return any(values_of(samples, "of_capacity") for samples in rows.values())


def flash_sale_tables(run):
    """Like tables(), but two summaries replace the tables of the individual stores."""
    stores, others = {}, {}
    for title, rows in run["workloads"].items():
        (stores if is_store_table(rows) else others)[title] = rows
    rates = [["Grants/s", *stores], ["---"] + ["--:"] * len(stores)]
    for name in dict.fromkeys(name for rows in stores.values() for name in overloaded(rows)):
        rates.append([name, *(cell(rows.get(name, []), "grants_s") for rows in stores.values())])
    worst = {store: [worst_of_overload(rows)] for store, rows in stores.items()}
    return "\n\n".join(
        [
            f"*{caption(run)}.*",
            markdown(rates),
            table("Worst case", worst),
            *(table(*item) for item in others.items()),
        ]
    )


def summary_figures(latest):
    """Return the figures for the summary at the top of the page."""
    networked = [
        rows
        for title, rows in latest["flash_sale"]["workloads"].items()
        if is_store_table(rows) and title != "Files"
    ]

    def rates(case):
        return [
            figure(samples, "grants_s")
            for rows in networked
            for name, samples in overloaded(rows).items()
            if name.startswith(case)
        ]

    late_ms = max(worst_of_overload(rows)["late_ms"] for rows in networked)
    web = latest["web"]["workloads"][WEB_WITHOUT_WORK]
    web_ratio = figure(web["pawl"], "grants_s") / figure(web["DistributedLock"], "grants_s")
    return {
        "hot_lock_rates": f"{min(rates('Mutex')):.0f} to {max(rates('Mutex')):.0f}",
        "slowest_of_50": f"{min(rates('50 processes')):.0f}",
        "latest_refusal_ms": f"{late_ms:,.0f}",
        "web_percent": f"{100 * web_ratio:.0f}",
    }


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


def losses(runs):
    """Return a table of the workloads of (group, run) pairs in which a peer beats pawl."""
    rows = [["Section", "Workload", *LOSS_COLUMNS], ["---"] * (2 + len(LOSS_COLUMNS))]
    for group, run in runs:
        for workload, candidates in run["workloads"].items():
            cells = [
                "".join(loss(candidates, column) for column in columns)
                for columns in LOSS_COLUMNS.values()
            ]
            if any(cells):
                rows.append([GROUPS[group], workload, *cells])
    return markdown(rows)


def only(run, peers):
    """Reduce a run to the workloads of these peers, with pawl's rows for comparison."""
    return run | {
        "workloads": {
            workload: {
                name: samples
                for name, samples in candidates.items()
                if name in peers or name.startswith("pawl")
            }
            for workload, candidates in run["workloads"].items()
            if peers & set(candidates)
        }
    }


def earlier_section(runs):
    if not runs:
        return "There are none: the results above include every peer."
    return "\n\n".join(
        [
            "The rows that pawl lost in these runs:",
            losses(runs),
            *(f"### {GROUPS[group]} at {run['commit']}\n\n{tables(run)}" for group, run in runs),
        ]
    )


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
    latest = {group: results.load(results.FOLDER / f"{group}.json") for group in GROUPS}
    sections, earlier = {group: tables(run) for group, run in latest.items()}, []
    sections["flash_sale"] = flash_sale_tables(latest["flash_sale"])
    for group in GROUPS:
        for run, peers in results.earlier_runs(group, latest[group]):
            earlier.append((group, only(run, peers)))
            sections[group] += (
                f"\n\nFor {', '.join(sorted(peers))}, see the [earlier results](#earlier-results)."
            )
    template = Template((HERE / "benchmarks.md.in").read_text("utf-8"))
    page = template.substitute(
        sections | summary_figures(latest),
        losses=losses(latest.items()),
        earlier=earlier_section(earlier),
    )
    (DOCS / "benchmarks.md").write_text(page, "utf-8")
    (DOCS / "images/benchmark.svg").write_text(chart(latest["dotnet"]), "utf-8")
    (DOCS / "images/flash-sale.svg").write_text(flash_sale_chart(latest["flash_sale"]), "utf-8")
    (DOCS / "images/flash-sale-readme.svg").write_text(readme_chart(latest["flash_sale"]), "utf-8")


if __name__ == "__main__":
    main()
