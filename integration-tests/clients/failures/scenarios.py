"""The table of scenarios: a behaviour, a worker and a delivery limit each."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from behaviours import (
    bad_jobs,
    broken_worker,
    counted_outage,
    deploys,
    lone_job,
    lost_connections,
    one_customer,
    outage,
    poison,
    scaled_to_zero,
)
from scene import Worker

PIKA = "pika"
AIO_SERIAL = "aio-pika-serial"
AIO_CONCURRENT = "aio-pika-concurrent"
AMQPLIB = "amqplib"
CELERY = "celery"
# The faults that each program can tell apart. In a callback of aio-pika, an error is a reject.
FAULTS = {
    PIKA: ("nack", "reject", "raise", "kill", "hang"),
    AIO_SERIAL: ("nack", "reject", "raise", "kill", "hang"),
    AIO_CONCURRENT: ("nack", "reject", "kill", "hang"),
    AMQPLIB: ("nack", "reject", "raise", "kill", "hang"),
    CELERY: ("reject", "kill-child", "kill", "hang"),
}
CELERY_DEFAULT_PREFETCH = 8
# A limit that saves restarts of the worker. Requeues need none, so they run under the default.
SMALL_LIMIT = 3


@dataclass
class Scenario:
    behaviour: Callable[..., None]
    worker: Worker
    # None leaves the default.
    limit: int | None = None
    # Further arguments of the behaviour.
    options: dict[str, int] = field(default_factory=dict)
    is_cluster: bool = False

    @property
    def name(self) -> str:
        worker = self.worker
        words = [self.behaviour.__name__.replace("_", "-"), worker.program, worker.fault]
        words.append(f"prefetch={worker.prefetch or 'unlimited'}")
        words.append(f"limit={'default' if self.limit is None else self.limit}")
        if worker.batch:
            words.append(f"batch={worker.batch}")
        words += [f"{name}={value}" for name, value in self.options.items()]
        if self.is_cluster:
            words.append("cluster")
        return " ".join(words)


def deploying(program: str, prefetch: int = 50) -> Worker:
    """Returns a worker whose jobs are so slow that a deploy meets a backlog."""
    job_s = 0.4 if program in (AIO_CONCURRENT, AMQPLIB) else 0.1
    return Worker(program, "none", prefetch, job_s=job_s)


# Each behaviour, each fault, and each way in which a library closes. The slowest come first.
USUAL = [
    Scenario(poison, Worker(PIKA, "raise")),
    Scenario(poison, Worker(AMQPLIB, "nack"), SMALL_LIMIT),
    Scenario(poison, Worker(PIKA, "raise", prefetch=0), SMALL_LIMIT),
    Scenario(poison, Worker(AIO_SERIAL, "raise")),
    Scenario(poison, Worker(PIKA, "kill", prefetch=1), SMALL_LIMIT),
    Scenario(poison, Worker(AMQPLIB, "kill", prefetch=0), SMALL_LIMIT),
    Scenario(poison, Worker(AMQPLIB, "hang"), SMALL_LIMIT),
    Scenario(poison, Worker(PIKA, "kill", prefetch=20, batch=20), SMALL_LIMIT, {"jobs": 100}),
    Scenario(poison, Worker(AMQPLIB, "kill"), 8, is_cluster=True),
    Scenario(lone_job, Worker(AIO_CONCURRENT, "reject")),
    Scenario(lone_job, Worker(AMQPLIB, "kill")),
    Scenario(deploys, deploying(PIKA), 5),
    Scenario(deploys, deploying(AIO_SERIAL)),
    Scenario(deploys, deploying(AMQPLIB), 5),
    Scenario(outage, Worker(AMQPLIB, "nack"), options={"seconds": 10}, is_cluster=True),
    Scenario(outage, Worker(AMQPLIB, "nack")),
    Scenario(outage, Worker(PIKA, "nack", prefetch=1)),
    Scenario(counted_outage, Worker(AIO_CONCURRENT, "reject")),
    Scenario(counted_outage, Worker(PIKA, "nack"), SMALL_LIMIT),
    Scenario(counted_outage, Worker(PIKA, "raise"), SMALL_LIMIT, {"seconds": 10}),
    Scenario(counted_outage, Worker(AMQPLIB, "kill"), options={"seconds": 30}),
    Scenario(counted_outage, Worker(AMQPLIB, "hang"), SMALL_LIMIT, {"seconds": 20}),
    Scenario(bad_jobs, Worker(PIKA, "nack", prefetch=1), SMALL_LIMIT),
    Scenario(bad_jobs, Worker(AIO_CONCURRENT, "reject"), SMALL_LIMIT),
    Scenario(bad_jobs, Worker(AMQPLIB, "reject"), options={"jobs": 500}),
    Scenario(one_customer, Worker(AMQPLIB, "nack")),
    Scenario(broken_worker, Worker(PIKA, "nack")),
    Scenario(lost_connections, Worker(AMQPLIB, "hold", prefetch=1, connections=100)),
    Scenario(scaled_to_zero, Worker(AMQPLIB, "nack"), options={"jobs": 5}),
    Scenario(scaled_to_zero, Worker(AMQPLIB, "nack"), options={"jobs": 200}),
]


def matrix() -> Iterator[Scenario]:
    """Yields the scenarios of a full run, some of which are usual ones."""
    yield Scenario(outage, Worker(PIKA, "nack"), options={"seconds": 600})
    yield Scenario(counted_outage, Worker(PIKA, "raise"), options={"seconds": 180})
    # The crash comes long after the delivery, while other jobs are running.
    yield Scenario(poison, Worker(AMQPLIB, "kill", job_s=2), SMALL_LIMIT, {"jobs": 200})
    for fault in ("kill", "raise"):
        for batch, prefetch in ((4, 4), (20, 50), (100, 0)):
            yield Scenario(poison, Worker(PIKA, fault, prefetch, batch), SMALL_LIMIT)
    for program, faults in FAULTS.items():
        prefetch = CELERY_DEFAULT_PREFETCH if program == CELERY else 50
        for limit in (None, 5):
            yield Scenario(deploys, deploying(program, prefetch), limit)
        for fault in faults:
            worker = Worker(program, fault, prefetch)
            # An iterator of aio-pika nacks its prefetch as it ends, which counts under a set limit.
            nacks_prefetch = (program, fault) == (AIO_SERIAL, "raise")
            limit = None if fault == "reject" or nacks_prefetch else SMALL_LIMIT
            for other in (prefetch,) if program == CELERY else (1, prefetch, 0):
                yield Scenario(poison, Worker(program, fault, other), limit)
            is_requeue = fault in ("nack", "reject")
            yield Scenario(counted_outage, worker, limit, {} if is_requeue else {"seconds": 30})
            if fault == "nack":
                for behaviour in (outage, one_customer, broken_worker):
                    yield Scenario(behaviour, worker)
            if fault in ("reject", "raise", "kill"):
                yield Scenario(lone_job, worker)
            if is_requeue:
                yield Scenario(bad_jobs, worker, SMALL_LIMIT)


ALL = list({scenario.name: scenario for scenario in (*USUAL, *matrix())}.values())
