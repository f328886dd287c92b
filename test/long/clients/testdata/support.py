"""What the Python scripts share."""

import time

TIMEOUT = 180  # seconds


def eventually(check):
    """Return the first true result of check."""
    deadline = time.monotonic() + TIMEOUT
    while not (result := check()):
        if time.monotonic() > deadline:
            raise TimeoutError("the condition is still false")
        time.sleep(0.5)
    return result


def widget(name, size):
    """Return an object of the kind in widgets.yaml."""
    return {"apiVersion": "shop.test/v1", "kind": "Widget", "metadata": {"name": name}, "spec": {"size": size}}
