"""What the benchmarks of a cluster on loopback share."""

RETRY_SECONDS = 0.02


class BenchmarkError(Exception):
    """The measurement cannot continue."""
