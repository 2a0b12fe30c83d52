"""A leaf and its hub, whose disks and clocks go through what happens to devices."""
