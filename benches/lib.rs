//! Benchmarks of the cores; `docs/reference/benchmarks.md` says how to run them.
