"""What happens to the workers of a scene, and the counts that must result."""

import signal
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import replace

from scene import Scene, Worker

DEFAULT_LIMIT = 20
JOBS = 1000
DEPLOYS = 20
# The requeues after which a loop is slowed, and those in which its wait grows to a second.
FAST_REQUEUES = 100
SLOWING_REQUEUES = 10


def attempts(limit: int | None) -> int:
    """Returns the number of deliveries that plain counting gives a job."""
    return (DEFAULT_LIMIT if limit is None else limit) + 1


def check_losses(scene: Scene, worker: Worker, limit: int | None, channel_ends: int) -> None:
    """Fails if plain counting, as in RabbitMQ 4.2, would have dead-lettered fewer jobs."""
    most = (worker.prefetch or scene.published) * (channel_ends // attempts(limit))
    assert len(scene.dead) <= most, f"{channel_ends} ends of a channel may cost only {most} jobs"


def go_through_outage(
    scene: Scene, worker: Worker, seconds: int, has_effect: Callable[[list[int]], object] = bool
) -> float:
    """Lets every job fail, and returns for how long. In a cluster, the leader is killed halfway."""
    scene.start(worker)
    scene.publish(20)
    scene.finish()
    began = time.monotonic()
    scene.outage_file.touch()
    scene.publish(JOBS)
    scene.wait("the outage has taken effect", lambda: has_effect(scene.failures))
    scene.go_on_for(seconds / 2)
    if len(scene.nodes) > 1:
        scene.kill_leader()
        scene.wait_for_count("jobs go on failing", scene.failures, len(scene.failures) + 1)
    scene.go_on_for(seconds / 2)
    scene.outage_file.unlink()
    lasted_s = time.monotonic() - began
    scene.finish()
    return lasted_s


def failures_in_loop(failures: list[int]) -> list[int]:
    """Returns the failures after the last fast one. Until then, fast jobs end every wait."""
    tried: Counter[int] = Counter()
    first = 0
    for number, job in enumerate(failures, 1):
        tried[job] += 1
        if tried[job] <= FAST_REQUEUES:
            first = number
    return failures[first:]


def outage(scene: Scene, worker: Worker, _limit: None, seconds: int = 5) -> None:
    """Every job is nacked for a while, under the default limit. None is lost or overtaken."""
    lasted_s = go_through_outage(scene, worker, seconds, has_effect=failures_in_loop)
    leaders = min(len(scene.nodes), 2)
    tried = Counter(scene.failures)
    assert len(tried) <= leaders * worker.prefetch, f"{len(tried)} jobs of the backlog were tried"
    slowed = Counter(failures_in_loop(scene.failures))
    most = leaders * SLOWING_REQUEUES + lasted_s
    assert max(slowed.values(), default=0) <= most, f"a hot loop: {slowed.most_common(3)}"
    if worker.prefetch == 1:
        assert list(scene.done) == sorted(scene.done), "a job was overtaken"


def counted_outage(scene: Scene, worker: Worker, limit: int | None, seconds: int = 5) -> None:
    """Every job fails for a while, in a way that counts."""
    scene.allowed_losses = JOBS
    go_through_outage(scene, worker, seconds)
    if worker.fault in ("nack", "reject"):
        tried = Counter(scene.failures)
        used_up = {job for job, count in tried.items() if count >= attempts(limit)}
        assert scene.dead == used_up, f"not at their limit: {sorted(scene.dead ^ used_up)}"
        assert max(tried.values()) <= attempts(limit), f"too many attempts: {tried.most_common(3)}"
    else:
        check_losses(scene, worker, limit, max(scene.restarts, len(scene.failures)))


def poison(scene: Scene, worker: Worker, limit: int | None, jobs: int = JOBS) -> None:
    """One job always fails. In a cluster, the leader is killed after its third failure."""
    scene.bad = {jobs // 10}
    scene.publish(jobs)
    scene.wait("the jobs are stored", lambda: scene.declare_ok().message_count == jobs)
    scene.start(worker)
    # The job fails once more, as a suspect.
    most = attempts(limit) + 1
    if len(scene.nodes) > 1:
        scene.wait_for_count("the job has failed three times", scene.failures, 3)
        scene.kill_leader()
        assert not scene.dead, "the job was dead-lettered before the leader changed"
        # The crash of the leader can lose the count of one failure.
        most += 1
    scene.wait("the job is a dead letter", lambda: scene.dead or len(scene.failures) > most)
    assert len(scene.failures) <= most, f"the job failed more than {most} times"
    scene.finish()


def lone_job(scene: Scene, worker: Worker, limit: int | None) -> None:
    """The only job of the queue always fails, and each failure counts."""
    scene.bad = {0}
    scene.publish(1)
    scene.start(worker)
    expected = attempts(limit)
    scene.wait("the job is a dead letter", lambda: scene.dead or len(scene.failures) > expected)
    assert len(scene.failures) == expected, f"the job did not fail {expected} times"
    scene.finish()


def bad_jobs(scene: Scene, worker: Worker, limit: int | None, jobs: int = 100) -> None:
    """Bad jobs precede as many good ones. Each returns at once, and leaves exactly at its limit."""
    scene.bad = set(range(jobs))
    scene.publish(2 * jobs)
    scene.start(worker)
    expected = [job for job in range(jobs) for _ in range(attempts(limit))]
    scene.wait(
        "the jobs are dead letters",
        lambda: scene.dead == scene.bad or len(scene.failures) > len(expected),
    )
    scene.finish()
    assert sorted(scene.failures) == expected, f"failures by job: {Counter(scene.failures)}"
    if worker.prefetch == 1:
        assert scene.failures == expected, f"a job waited and was overtaken: {scene.failures}"


def one_customer(scene: Scene, worker: Worker, _limit: None) -> None:
    """A few jobs are nacked far beyond the default limit. They stay, and the others run."""
    scene.bad = set(range(0, JOBS, JOBS // 4))
    scene.publish(JOBS)
    service = scene.start(worker)
    scene.wait_for_count("the other jobs have run", scene.done, JOBS - len(scene.bad))
    scene.wait(
        "each of the customer's jobs is slowed",
        lambda: scene.dead or all(scene.failures.count(job) > FAST_REQUEUES for job in scene.bad),
    )
    scene.stop(service, signal.SIGTERM)
    scene.bad = set()
    scene.start(worker)
    scene.finish()


def broken_worker(scene: Scene, worker: Worker, _limit: None) -> None:
    """One of three workers nacks every job."""
    for is_broken in (True, False, False):
        scene.start(replace(worker, is_broken=is_broken))
    scene.wait("all workers consume", lambda: scene.declare_ok().consumer_count == 3)
    scene.publish(JOBS)
    scene.finish()
    assert scene.failures, "the broken worker got no job"


def deploys(scene: Scene, worker: Worker, limit: int | None) -> None:
    """A healthy worker is stopped again and again, after a few jobs and with a full prefetch."""
    backlog = 2 * worker.prefetch + 10
    scene.allowed_losses = DEPLOYS * backlog
    service = scene.start(worker)
    for _ in range(DEPLOYS):
        scene.publish(backlog - (scene.published - len(scene.ended())))
        scene.wait_for_count("a few more jobs have run", scene.done, len(scene.done) + 3)
        scene.stop(service, signal.SIGTERM)
        service.start()
    scene.finish()
    check_losses(scene, worker, limit, DEPLOYS)


def lost_connections(scene: Scene, worker: Worker, _limit: None) -> None:
    """All consumers lose their connections twice during one job. Then each must get a job again."""
    scene.outage_file.touch()
    scene.publish(3 * worker.connections)
    service = scene.start(worker)
    for losses in range(3):
        if losses:
            scene.stop(service, signal.SIGKILL)
            service.start()
        held = (losses + 1) * worker.connections
        scene.wait_for_count("every consumer holds a job", scene.failures, held)
    scene.outage_file.unlink()
    scene.finish()


def scaled_to_zero(scene: Scene, worker: Worker, _limit: None, jobs: int) -> None:
    """The last worker stops in an outage. An autoscaler must see the jobs that wait for a retry."""
    scene.outage_file.touch()
    scene.publish(jobs)
    service = scene.start(worker)
    scene.wait("a job fails", lambda: scene.failures)
    scene.go_on_for(5)
    scene.stop(service, signal.SIGTERM)
    scene.wait("no job is held", lambda: scene.node.queue()["messages_unacknowledged"] == 0)
    ready = scene.declare_ok().message_count
    assert ready == jobs, f"declare-ok counts {ready} of {jobs} jobs"
    scene.outage_file.unlink()
    service.start()
    scene.finish()
