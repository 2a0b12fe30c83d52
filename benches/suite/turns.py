"""Runs several systems in turn and tabulates their results."""

import statistics

from . import messages, tables
from .process import Failed, say


class Turns:
    """Each system's results for one load, and the errors of its failed runs."""

    def __init__(self, title, systems, runs, measure, tell):
        """`measure(system)` gives a result, `tell(result)` says it in a few words."""
        self.title, self.systems = title, systems
        self.results = {system.name: [] for system in systems}
        self.failures = {system.name: [] for system in systems}
        say(f"\n{title}")
        for turn in range(runs):
            # Rotate the order, so that no system always runs first.
            for system in systems[turn % len(systems):] + systems[:turn % len(systems)]:
                try:
                    result = measure(system)
                except (Failed, OSError, ValueError) as error:
                    self.failures[system.name].append(str(error))
                    say(f"  {turn + 1}/{runs} {system.name:32} FAILED: {error}")
                    continue
                self.results[system.name].append(result)
                say(f"  {turn + 1}/{runs} {system.name:32} {tell(result)}")

    def faults(self):
        """Why runs of Sinew failed, and what was lost, duplicated or reordered in the others."""
        harmed = [messages.harm(result) for name, done in self.results.items() if name.startswith("Sinew")
                  for result in done if any(result.get(key) for key in messages.HARM)]
        return harmed + [failure for name, failures in self.failures.items() if name.startswith("Sinew") for failure in failures]

    def median(self, name, key):
        """None if the system has no result."""
        done = self.results.get(name)
        return statistics.median(result[key] for result in done) if done else None

    def table(self, figures, base, unit):
        """`figures` are (heading, key); the first is also shown relative to the system `base`. CPU time is shown per `unit`."""
        key = figures[0][1]
        harmed, compared = unit == "message", bool(self.results.get(base))
        head = ["system", *(title for title, _ in figures), *([f"of {base}"] if compared else []), "least - most", *(["lost / duplicated / reordered"] if harmed else []),
                "largest node, MB", f"CPU of the nodes, us/{unit}"]
        rows = []
        for name, done in self.results.items():
            if not done:
                rows.append([name, f"failed: {self.failures[name][-1]}"])
                continue
            failed = len(self.failures[name])
            spread = [result[key] for result in done]
            rows.append([
                name + (f" ({failed} runs failed)" if failed else ""),
                *(f"{self.median(name, each):,.0f}" for _, each in figures),
                *([f"{self.median(name, key) / self.median(base, key):.2f}"] if compared else []),
                f"{min(spread):,.0f} - {max(spread):,.0f}",
                *([" / ".join(f"{sum(result[each] for result in done):,}" for each in messages.HARM)] if harmed else []),
                f"{max(result['node_mb'] for result in done):.0f}",
                f"{self.median(name, 'node_cpu_us'):.2f}",
            ])
        stolen = [result["stolen_ms"] for done in self.results.values() for result in done]
        note = f"\n\nThe host took the cores away in {sum(map(bool, stolen))} of {len(stolen)} runs, for up to {max(stolen):.0f} ms." if any(stolen) else ""
        return f"### {self.title}\n\n{tables.table(head, rows)}{note}"
