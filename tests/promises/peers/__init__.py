"""The field set-up: a secured realm of daemons and of programs with embedded nodes, some of which live only for seconds."""
