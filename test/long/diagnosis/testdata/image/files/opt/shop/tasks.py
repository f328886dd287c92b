"""Background tasks for RQ."""


def invoice(amount):
    return f"total {float(amount) * 1.2:.2f}"
