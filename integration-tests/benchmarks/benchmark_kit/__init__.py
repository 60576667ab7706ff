"""What the benchmarks and the comparison with RabbitMQ share."""

RETRY_SECONDS = 0.02


class BenchmarkError(Exception):
    """The measurement cannot continue."""
