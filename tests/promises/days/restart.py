"""Restarts each node behind the balancer."""

from ..events.rolling_restart import happen

__all__ = ["happen"]
