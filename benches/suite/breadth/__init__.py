"""The rows of benches/breadth, and the Python programs that they run."""
