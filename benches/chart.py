"""Prints the chart of docs/benchmarks.md as SVG, from the figures on that page.

python3 benches/chart.py > docs/images/speed.svg
"""

from dataclasses import dataclass
from html import escape
from pathlib import Path

PAGE = Path(__file__).resolve().parent.parent / "docs" / "benchmarks.md"

WIDTH = 760
BARS_LEFT = 300
BAR_WIDTH_MAX = 300
BAR_HEIGHT = 16
ROW_HEIGHT = 52
TOP = 44


@dataclass(frozen=True)
class Comparison:
    """Two cells of one row in a table of the page. Columns count from 0."""

    label: str
    section: str
    row_start: str
    own_column: int
    peer: str
    peer_column: int


COMPARISONS = [
    Comparison(
        "Puts, a connection per caller", "Callers that share nothing", "| puts a second at the leader | 256 |", 2, "etcd", 4
    ),
    Comparison("Small calls over gRPC", "gRPC", "| small calls a second | 256 |", 2, "tonic", 3),
    Comparison("Inserts, 10 million rows", "Beside PostgreSQL", "| insert | 10 million |", 2, "PostgreSQL", 3),
    Comparison("Updates, 10 million rows", "Beside PostgreSQL", "| update | 10 million |", 2, "PostgreSQL", 3),
    Comparison("Reads by key, 10 million rows", "Beside PostgreSQL", "| read | 10 million |", 2, "PostgreSQL", 3),
    # This comes last, because only Traitwire's client batches.
    Comparison("Puts, only Traitwire batches", "Callers that share a client", "| puts a second | 256 |", 2, "etcd", 5),
]


def medians(page: str, comparison: Comparison) -> tuple[int, int]:
    """Our figure and the peer's. A cell such as `9,260 (6,270–9,360)` begins with its median."""
    _, section = page.split(f"# {comparison.section}\n", 1)
    row = next(line for line in section.splitlines() if line.startswith(comparison.row_start))
    cells = row.strip("|").split("|")

    def median(column: int) -> int:
        return int(cells[column].split()[0].replace(",", ""))

    return median(comparison.own_column), median(comparison.peer_column)


def bar(top: int, name: str, figure: int, largest: int, colour: str) -> str:
    width = round(BAR_WIDTH_MAX * figure / largest)
    return (
        f'<rect x="{BARS_LEFT}" y="{top}" width="{width}" height="{BAR_HEIGHT}" fill="{colour}"/>'
        f'<text x="{BARS_LEFT + width + 6}" y="{top + 13}">{escape(name)} {figure:,}</text>'
    )


def chart(page: str) -> str:
    height = TOP + ROW_HEIGHT * len(COMPARISONS)
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="14">',
        f'<rect width="{WIDTH}" height="{height}" fill="#fff"/>',
        '<text x="16" y="24" font-weight="bold">Calls a second on two cores. Each pair has its own scale.</text>',
    ]
    for position, comparison in enumerate(COMPARISONS):
        own, peer = medians(page, comparison)
        largest = max(own, peer)
        top = TOP + ROW_HEIGHT * position
        lines.append(f'<text x="16" y="{top + 22}">{escape(comparison.label)}</text>')
        lines.append(bar(top, "Traitwire", own, largest, "#2563eb"))
        lines.append(bar(top + BAR_HEIGHT + 2, comparison.peer, peer, largest, "#9ca3af"))
    lines.append("</svg>")
    return "\n".join(lines)


if __name__ == "__main__":
    print(chart(PAGE.read_text(encoding="utf-8")))
