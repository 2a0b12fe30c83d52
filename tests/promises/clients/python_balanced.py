"""Like `python-keys`, with the balancer as its only address."""

from .python_keys import Keys


class Balanced(Keys):
    under_faults = False
    most = 2

    def servers(self) -> list[str]:
        return [self.url("tls")]


CLIENT = Balanced
