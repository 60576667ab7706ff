"""The loads, in the order in which they run. Each module of `loads` says what a size counts."""

from collections.abc import Sequence
from functools import partial

from . import aims
from .aims import GROWTH, QUIET, SPEED, Aim
from .loads import (
    backlog,
    connections,
    conversion,
    declarations,
    delivery,
    failures,
    files,
    links,
    monitoring,
    rates,
    routing,
    topology,
)
from .model import Load, Row, Step

COMPARED = (SPEED, GROWTH)
COMPARED_BESIDE_QUIET = (SPEED, GROWTH, QUIET)
# For what RabbitMQ lacks, or takes too long for.
ALONE = (GROWTH,)
ALONE_BESIDE_QUIET = (GROWTH, QUIET)
REDECLARED = (SPEED, aims.CLIENT_SPEED, GROWTH)
IMPORTED = (GROWTH, QUIET, aims.PROMPT)


def single(
    nodes: int,
    name: str,
    size: int,
    step: Step,
    wanted: Sequence[Aim] = COMPARED,
    *,
    core: bool = False,
) -> Load:
    return Load(nodes, size, [Row(name, step, wanted, core)])


def redeclarations(size_per_round: int) -> list[Row]:
    step = partial(declarations.redeclare, size_per_round=size_per_round)
    return [
        Row(f"redeclare-{kind}", partial(step, kind=kind), REDECLARED, core=True)
        for kind in declarations.REDECLARATIONS
    ]


def on_any_nodes(nodes: int) -> list[Load]:
    """The loads that run on one node and on three."""
    row = partial(single, nodes)
    steady = (aims.STEADY_SPEED if nodes > 1 else SPEED, aims.LATENCY)
    return [
        row("quorum", 5000, rates.saturated),
        row("steady-1000", 3000, partial(rates.steady, rate=1000), steady, core=nodes > 1),
        row("idle", 1, partial(rates.idle, seconds=4), (SPEED, aims.MEMORY), core=nodes > 1),
        row("beside-import", 1000, rates.beside_import, (aims.SLOWDOWN,), core=True),
        row("requeue", 2000, partial(failures.requeue, arguments={})),
        row("reject", 2000, partial(failures.reject, arguments={})),
        row(
            "reject-at-least-once", 2000, partial(failures.reject, arguments=failures.AT_LEAST_ONCE)
        ),
        row("outage", 2000, failures.outage, ALONE),
        row("blocked-publishers", 2000, delivery.blocked_publishers),
        row("blocked-unconfirmed", 2000, partial(delivery.blocked_publishers, confirms=False)),
        row("exclusive-queues", 30, partial(declarations.queue_churn, kind="exclusive")),
        row("rpc-direct", 200, partial(declarations.rpc, direct=True)),
        row("rpc-queue", 30, partial(declarations.rpc, direct=False)),
    ]


ONE_NODE = partial(single, 1)
THREE_NODES = partial(single, 3)

MESSAGES = [
    ONE_NODE("classic", 5000, partial(rates.saturated, kind="classic")),
    ONE_NODE(
        "stream",
        5000,
        partial(rates.saturated, kind="stream", flags="--confirm-window 200 --stream-offset first"),
    ),
    ONE_NODE("transactions", 2000, partial(rates.saturated, flags="--tx 20")),
    ONE_NODE("get", 500, partial(rates.saturated, flags="--confirm-window 200 --poll")),
    ONE_NODE("many-consumers", 200, rates.many_consumers),
    ONE_NODE(
        "requeue-classic", 2000, partial(failures.requeue, arguments={"x-queue-type": "classic"})
    ),
    ONE_NODE("delayed-retry", 2000, partial(failures.requeue, arguments=failures.DELAYED_RETRY)),
    ONE_NODE("retry-after", 2000, partial(failures.requeue, arguments={}, retry_after=True), ALONE),
    ONE_NODE("delivery-limit", 2000, failures.delivery_limit),
    ONE_NODE("poison", 2000, failures.poison, ALONE),
    ONE_NODE("ack-timeouts", 50, failures.ack_timeouts),
    ONE_NODE("ttl", 2000, partial(failures.dropped, arguments={"x-message-ttl": 20}, kept=0)),
    ONE_NODE("drop-head", 2000, partial(failures.dropped, arguments={"x-max-length": 5}, kept=5)),
    ONE_NODE("reject-publish-dlx", 2000, failures.refused, ALONE),
    ONE_NODE("default-dead-letters", 2000, failures.unrouted, ALONE),
    ONE_NODE("redrive-priorities", 2000, failures.redrive_priorities, ALONE),
    ONE_NODE("timed-pause", 2000, delivery.timed_pause, ALONE),
    ONE_NODE("large-tables", 1500, delivery.large_tables),
    ONE_NODE(
        "expiry", 10_000, partial(failures.mass_expiry, dead_lettered=False), COMPARED_BESIDE_QUIET
    ),
    ONE_NODE(
        "expiry-dead-lettered",
        5000,
        partial(failures.mass_expiry, dead_lettered=True),
        COMPARED_BESIDE_QUIET,
    ),
    ONE_NODE("priorities", 2000, delivery.priorities),
    ONE_NODE("groups", 2000, delivery.groups, ALONE),
    ONE_NODE("deduplication", 2000, delivery.deduplication, ALONE),
    ONE_NODE("delayed-exchange", 2000, delivery.delayed_exchange, ALONE),
    ONE_NODE("handovers", 50, delivery.handovers),
    ONE_NODE("acks-multiple", 2000, partial(delivery.acks, shuffled=False)),
    ONE_NODE("acks-shuffled", 2000, partial(delivery.acks, shuffled=True)),
    ONE_NODE("close-with-unacked", 2000, delivery.close_with_unacked),
    ONE_NODE("rollback", 2000, delivery.rollback, core=True),
    ONE_NODE("shovel", 2000, links.shovel),
    ONE_NODE("shovel-from-exchange", 2000, links.shovel_from_exchange),
    ONE_NODE("federation", 2000, links.federation),
    Load(1, 102, [Row("message-1mib", rates.large_messages)], compare_large=True),
    Load(1, 6554, [Row("message-64mib", rates.large_messages, core=True)], compare_large=True),
]

ROUTING = [
    *(
        Load(
            1,
            2000,
            [
                Row(name, partial(routing.route, address=address), core=name == "headers"),
                Row(f"{name}-changing", partial(routing.route, address=address, changing=True)),
            ],
            partial(routing.bound, address=address),
        )
        for name, address in (("topic", routing.topic), ("headers", routing.headers))
    ),
    ONE_NODE("unbind", 1000, routing.unbind),
    ONE_NODE(
        "consistent-hash",
        20,
        partial(routing.spread, kind="x-consistent-hash", messages_per_queue=100),
    ),
    ONE_NODE("fanout", 20, partial(routing.spread, kind="fanout", messages_per_queue=100)),
    ONE_NODE(
        "delete-exchange",
        5000,
        partial(routing.delete_exchange, queues=1),
        ALONE_BESIDE_QUIET,
        core=True,
    ),
    ONE_NODE(
        "delete-exchange-100-queues",
        2000,
        partial(routing.delete_exchange, queues=100),
        COMPARED_BESIDE_QUIET,
    ),
]

CONNECTIONS = [
    ONE_NODE("reconnect", 200, partial(connections.reconnect, secure=False)),
    ONE_NODE("reconnect-tls", 50, partial(connections.reconnect, secure=True)),
    ONE_NODE("pbkdf2-logins", 10, connections.slow_logins, ALONE_BESIDE_QUIET),
    ONE_NODE("channel-churn", 500, connections.channel_churn),
    ONE_NODE("disconnect", 100, connections.disconnect),
    ONE_NODE("classic-queues", 30, partial(declarations.queue_churn, kind="classic")),
    ONE_NODE("quorum-queues", 30, partial(declarations.queue_churn, kind="quorum")),
    Load(
        1,
        500,
        [
            Row(
                "connections-overview", partial(monitoring.overview, kind="connections"), core=True
            ),
            Row("connections-metrics", partial(monitoring.metrics, kind="connections"), core=True),
            Row(
                "connections-per-object",
                partial(
                    monitoring.metrics, kind="connections", path="/metrics/per-object", repeats=2
                ),
            ),
            Row("connections-list", partial(monitoring.listing, kind="connections")),
            Row("connections-poll", monitoring.poll_connections),
            Row("connections-idle", partial(rates.idle, seconds=1)),
        ],
        connections.open_many,
        compare_large=True,
    ),
]

QUEUES = [
    ONE_NODE("max-wait", 100, monitoring.max_wait, ALONE),
    ONE_NODE("import-200", 200, topology.import_all, (SPEED,)),
    ONE_NODE("import", 1000, topology.import_all, IMPORTED, core=True),
    Load(
        1,
        1000,
        [
            *redeclarations(size_per_round=5),
            Row("queues-poll", monitoring.poll_queues, core=True),
            Row("queues-overview", partial(monitoring.overview, kind="queues")),
            Row("queues-metrics", partial(monitoring.metrics, kind="queues")),
            Row(
                "queues-per-object",
                partial(monitoring.metrics, kind="queues", path="/metrics/per-object", repeats=2),
                COMPARED_BESIDE_QUIET,
            ),
            Row("queues-list", partial(monitoring.listing, kind="queues"), COMPARED_BESIDE_QUIET),
            Row("queues-export", monitoring.export, COMPARED_BESIDE_QUIET),
            Row("queues-ctl-list", monitoring.ctl_list),
            Row("queues-doctor", monitoring.doctor, ALONE_BESIDE_QUIET),
            Row("queues-why", monitoring.why, ALONE),
            Row("queues-idle", partial(rates.idle, seconds=1), (*COMPARED, aims.MEMORY)),
            Row("import-unchanged", topology.import_all, IMPORTED),
            Row("preview-import", topology.preview_import, ALONE_BESIDE_QUIET),
            Row("preview-policy", topology.preview_policy, ALONE_BESIDE_QUIET),
            Row("policy-for-all", topology.policy_for_all, COMPARED_BESIDE_QUIET, core=True),
            Row("queues-start", topology.restart),
            Row("queues-backlogs", topology.backlogs, ALONE, core=True),
            Row("delete-vhost", topology.delete_vhost, COMPARED_BESIDE_QUIET, core=True),
        ],
        topology.create,
    ),
]

FILES = [
    Load(
        1,
        500,
        [
            Row(
                "file-reload-unchanged",
                partial(files.reload_unchanged, name="main"),
                ALONE_BESIDE_QUIET,
            ),
            Row("file-plan", files.plan, ALONE_BESIDE_QUIET),
            Row("file-drift", files.drift, ALONE),
            Row(
                "file-reload",
                partial(files.reload_changed, name="main"),
                ALONE_BESIDE_QUIET,
                core=True,
            ),
        ],
        files.one_file,
    ),
    Load(
        1,
        60,
        [
            Row(
                "sets-reload-unchanged",
                partial(files.reload_unchanged, name="team0"),
                ALONE_BESIDE_QUIET,
            ),
            Row(
                "sets-reload-one",
                partial(files.reload_changed, name="team0", queues=files.QUEUES_PER_SET),
                ALONE_BESIDE_QUIET,
            ),
        ],
        files.many_sets,
    ),
    ONE_NODE("file-apply", 500, files.apply, ALONE_BESIDE_QUIET),
]

SCANS = [
    Row("backlog-find", backlog.find, ALONE_BESIDE_QUIET, core=True),
    Row("backlog-deaths", backlog.deaths, ALONE_BESIDE_QUIET),
    Row("backlog-discard", backlog.discard, ALONE_BESIDE_QUIET, core=True),
    Row("preview-move", backlog.preview_move, ALONE_BESIDE_QUIET),
    Row("preview-limit", backlog.preview_limit, ALONE_BESIDE_QUIET),
    Row(
        "backlog-move",
        partial(backlog.transfer, command="move backlog target", target="target"),
        ALONE_BESIDE_QUIET,
        core=True,
    ),
    Row(
        "backlog-redrive",
        partial(backlog.transfer, command="redrive backlog", target="origin"),
        ALONE_BESIDE_QUIET,
        core=True,
    ),
]

BACKLOGS = [
    Load(1, 50_000, SCANS, backlog.dead_letters),
    Load(
        1,
        20_000,
        [
            Row("backlog-peek", backlog.peek),
            Row("backup", backlog.backup, ALONE_BESIDE_QUIET),
            Row("restore", backlog.restore, ALONE),
            Row("backlog-purge", backlog.purge, COMPARED_BESIDE_QUIET),
        ],
        backlog.fill,
    ),
    ONE_NODE("backlog-delete", 20_000, backlog.delete, COMPARED_BESIDE_QUIET),
]

CLUSTER = [
    *(Load(3, 200, [row]) for row in redeclarations(size_per_round=1)),
    THREE_NODES(
        "redeclare-through-follower",
        200,
        partial(declarations.redeclare, kind="queue", node=1),
        REDECLARED,
        core=True,
    ),
    THREE_NODES("steady-3000", 2000, partial(rates.steady, rate=3000), (SPEED, aims.LATENCY)),
    Load(3, 655, [Row("message-6mib", rates.large_messages, core=True)], compare_large=True),
    THREE_NODES(
        "delete-exchange",
        2000,
        partial(routing.delete_exchange, queues=1),
        ALONE_BESIDE_QUIET,
        core=True,
    ),
    Load(
        3,
        100,
        [Row("queues-poll-100", monitoring.poll_queues, (SPEED,), core=True)],
        topology.create,
    ),
    THREE_NODES("import", 1000, topology.import_all, IMPORTED, core=True),
    Load(
        3,
        1000,
        [
            Row("queues-poll", monitoring.poll_queues, ALONE, core=True),
            Row("policy-for-all", topology.policy_for_all, ALONE_BESIDE_QUIET, core=True),
            Row("delete-vhost", topology.delete_vhost, ALONE_BESIDE_QUIET, core=True),
        ],
        topology.create,
    ),
    Load(3, 10_000, [row for row in SCANS if row.core], backlog.dead_letters),
    Load(3, 300, [Row("failover", delivery.failover, ALONE)], delivery.led_by_last_node),
    Load(
        3,
        3000,
        [Row("beside-import-30ms", rates.paced_import, (aims.RATE_KEPT,), core=True)],
        delay_ms=30,
    ),
]

CONVERSIONS = [
    ONE_NODE("convert-many", 20, conversion.by_pattern, ALONE_BESIDE_QUIET),
    *(
        Load(
            nodes,
            100_000,
            [Row("convert", conversion.under_traffic, (*aims.CONVERSION, GROWTH, QUIET))],
            conversion.limit_memory,
            fresh=True,
            patience=5,
        )
        for nodes in (1, 3)
    ),
]

LOADS = [
    *on_any_nodes(1),
    *MESSAGES,
    *ROUTING,
    *CONNECTIONS,
    *QUEUES,
    *FILES,
    *BACKLOGS,
    *on_any_nodes(3),
    *CLUSTER,
    *CONVERSIONS,
]
