"""The manual's comparisons say what the full tables say."""

import unittest

from . import comparisons, tables
from .comparisons import common_build, find, in_column, in_row, texts
from .process import Failed

RESULTS = """# Results

## 1,000 things, fast

<!-- one:begin -->
2027-01-01, 2 cores; Sinew v0.3.0-1-gabc, peer 1.0. Median of 3 runs.

|  | msg/s | p50 / p99, us |
|---|---:|---:|
| Sinew | 2,000 | 300 / 310 |
| peer | 500 | 150 / 900 |
| broken | failed |  |

| idle | KB |
|---|---:|
| Sinew | 1.5 |
| peer | 3.0 |
<!-- one:end -->

<!-- two:begin -->
2027-01-01, 2 cores; Sinew def. Median of 3 runs.

|  | Sinew | best peer |
|---|---:|---:|
| topics | 10 | nats-server: 20 |
<!-- two:end -->
"""
RATE = in_column("Rate", "one", "msg/s", "msg/s", "Sinew", "Peer", "peer")
LATENCY = in_column("Latency", "one", "us", "p50 / p99, us", "Sinew", "Peer", "peer", in_readme=True)
MEMORY = in_column("Memory", "one", "KB", "KB", "Sinew", "Peer", "peer")
TOPICS = in_row("Topics", "two", "msg/s", "topics", "Sinew", "Peer", "best peer")


class Comparisons(unittest.TestCase):
    def test_the_figures_decide_where_a_row_stands(self) -> None:
        written = texts([find(RESULTS, one) for one in (RATE, LATENCY, MEMORY, TOPICS)], "abc")
        link = "(../../benches/RESULTS.md#1000-things-fast)"
        self.assertEqual(written["faster"].splitlines()[2:], [
            f"| [Rate]{link} | 2,000 msg/s | Peer: 500 | 4.00 |",
            f"| [Memory]{link} | 1.5 KB | Peer: 3.0 | 2.00 |",
        ])
        self.assertEqual(written["slower"].splitlines()[2:], [
            f"| [Latency]{link} | 300 us | Peer: 150 | 0.50 |",
            f"| [Topics]{link} | 10 msg/s | Peer: 20 | 0.50 |",
        ])
        self.assertEqual(written["headlines"].splitlines()[2:], ["| Latency | 300 us | Peer: 150 | 0.50 |"])

    def test_a_run_that_failed_or_is_missing_gives_no_figure(self) -> None:
        for table, row in ("one", "broken"), ("one", "absent"), ("three", "peer"):
            with self.assertRaises(Failed):
                find(RESULTS, in_column("Rate", table, "msg/s", "msg/s", "Sinew", "Peer", row))

    def test_tables_of_two_builds_are_refused(self) -> None:
        self.assertEqual(common_build(RESULTS, [RATE, MEMORY]), "v0.3.0-1-gabc")
        with self.assertRaisesRegex(Failed, "one of v0.3.0-1-gabc, two of def"):
            common_build(RESULTS, [RATE, TOPICS])

    def test_the_pages_have_all_markers(self) -> None:
        pages = "".join(page.read_text() for page in tables.DOCUMENTS)
        for name in {*texts([], "abc"), *(one.table for one in comparisons.COMPARISONS)}:
            self.assertEqual([pages.count(f"<!-- {name}:{end} -->") for end in ("begin", "end")], [1, 1], name)
