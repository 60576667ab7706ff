"""What happens to the workers of a scene, and the counts that must result."""

import signal
from collections import Counter
from dataclasses import replace

from scene import Scene, Worker

DEFAULT_LIMIT = 20
JOBS = 1000
# What an outage may cost, unless the worker nacks and the limit is the default.
OUTAGE_LOSSES = 10
# The failures that a poison job may cause beyond the limit, while the queue singles it out.
SEARCH_FAILURES = 16


def outage(scene: Scene, worker: Worker, limit: int | None, seconds: int = 5) -> None:
    """Every job fails for a while. In a cluster, the leader is killed halfway."""
    if worker.fault != "nack" or limit is not None:
        scene.allowed_losses = OUTAGE_LOSSES
    scene.start(worker)
    scene.publish(20)
    scene.finish()
    scene.outage_file.touch()
    scene.publish(JOBS)
    scene.wait("a job fails", lambda: scene.failures)
    scene.go_on_for(seconds / 2)
    if len(scene.nodes) > 1:
        scene.kill_leader()
        scene.wait_for_count("jobs go on failing", scene.failures, len(scene.failures) + 1)
    scene.go_on_for(seconds / 2)
    scene.outage_file.unlink()
    scene.finish()
    # Each leader may try every job a few times before it slows down. After that it only probes.
    leaders = min(len(scene.nodes), 2)
    assert len(scene.failures) <= leaders * 4 * JOBS + 10 * seconds, "the jobs failed in a hot loop"


def poison(scene: Scene, worker: Worker, limit: int | None, jobs: int = JOBS) -> None:
    """One job always fails. In a cluster, the leader is killed after its third failure."""
    scene.bad = {jobs // 10}
    scene.publish(jobs)
    scene.wait("the jobs are stored", lambda: scene.declare_ok().message_count == jobs)
    scene.start(worker)
    most = (DEFAULT_LIMIT if limit is None else limit) + SEARCH_FAILURES
    if len(scene.nodes) > 1:
        scene.wait_for_count("the job has failed three times", scene.failures, 3)
        scene.kill_leader()
        assert not scene.dead, "the job was dead-lettered before the leader changed"
        # The new leader has the counts, but begins the search again.
        most += SEARCH_FAILURES
    scene.wait("the job is a dead letter", lambda: scene.dead or len(scene.failures) > most)
    assert len(scene.failures) <= most, f"the job failed more than {most} times"
    scene.finish()


def lone_job(scene: Scene, worker: Worker, limit: int | None) -> None:
    """The only job of the queue always fails, and each failure counts."""
    scene.bad = {0}
    scene.publish(1)
    scene.start(worker)
    expected = (DEFAULT_LIMIT if limit is None else limit) + 1
    scene.wait("the job is a dead letter", lambda: scene.dead or len(scene.failures) > expected)
    assert len(scene.failures) == expected, f"the job did not fail {expected} times"
    scene.finish()


def ten_bad_jobs(scene: Scene, worker: Worker, limit: int) -> None:
    """Under a limit that the user has set, ten jobs return at once and each failure counts."""
    scene.bad = set(range(10))
    scene.publish(10)
    scene.start(worker)
    expected = [job for job in range(10) for _ in range(limit + 1)]
    scene.wait(
        "the jobs are dead letters",
        lambda: scene.dead == scene.bad or len(scene.failures) > len(expected),
    )
    assert sorted(scene.failures) == expected, f"failures by job: {Counter(scene.failures)}"
    if worker.prefetch == 1:
        assert scene.failures == expected, f"a job waited and was overtaken: {scene.failures}"
    scene.finish()


def half_bad(scene: Scene, worker: Worker, _limit: None) -> None:
    """Every other job fails. The good ones wait for no more failures than plain counting allows."""
    scene.bad = set(range(0, JOBS, 2))
    scene.publish(JOBS)
    scene.start(worker)
    good = JOBS - len(scene.bad)
    most = len(scene.bad) * (DEFAULT_LIMIT + 1)
    scene.wait("the good jobs have run", lambda: len(scene.done) == good)
    assert len(scene.failures) <= most, f"the good jobs waited for more than {most} failures"


def broken_worker(scene: Scene, worker: Worker, _limit: None) -> None:
    """One of three workers fails every job."""
    for is_broken in (True, False, False):
        scene.start(replace(worker, is_broken=is_broken))
    scene.wait("all workers consume", lambda: scene.declare_ok().consumer_count == 3)
    scene.publish(JOBS)
    scene.finish()
    assert scene.failures, "the broken worker got no job"


def deploys(scene: Scene, worker: Worker, _limit: int | None) -> None:
    """A healthy worker is stopped twenty times, after a few jobs and with a full prefetch."""
    backlog = 2 * worker.prefetch + 10
    service = scene.start(worker)
    for _ in range(20):
        scene.publish(backlog - (scene.published - len(scene.done)))
        scene.wait_for_count("a few more jobs have run", scene.done, len(scene.done) + 3)
        scene.stop(service, signal.SIGTERM)
        service.start()
    scene.finish()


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
