"""Services, derived images and waits that were written for RabbitMQ's image, run on this one."""

import contextlib
import datetime
import json
import re
import socket
import subprocess
import time
import urllib.error

from test_kit import (
    PATIENCE_S,
    Skip,
    api,
    connect,
    logged,
    published_port,
    running,
    say,
    until,
    wait_until_healthy,
)

IMAGE_USER = "10001"
NO_FIRST_USER = ["-e", "RABBITMQ_DEFAULT_USER=", "-e", "RABBITMQ_DEFAULT_PASS="]


@contextlib.contextmanager
def new_volume(engine):
    volume = engine.run("volume", "create")
    try:
        yield volume
    finally:
        engine.run("volume", "rm", volume, check=False)


def mounted(folder, name, text):
    """Returns the options that put a file into /etc/rabbitmq."""
    file = folder / name
    file.write_text(text)
    file.chmod(0o644)
    return ["-v", f"{file}:/etc/rabbitmq/{name}:ro"]


def broker_ids(engine, container, field):
    """Returns the ids in a field of the broker's process status, such as Uid."""
    script = f"grep ^{field}: /proc/$(pgrep -x sluicemq)/status"
    return set(engine.run("exec", container, "sh", "-c", script).split()[1:])


def refusal(engine, image, *options):
    """Returns the exit code and the log of a container that must not start."""
    container = engine.run("run", "-d", *options, image)
    try:
        state = ["inspect", "-f", "{{.State.Status}}", container]
        until("the container ends", lambda: engine.run(*state) == "exited")
        return int(engine.run("wait", container)), "\n".join(logged(engine, container))
    finally:
        engine.run("rm", "-f", "-v", container, check=False)


def vhosts(engine, container):
    return engine.run("exec", container, "rabbitmqctl", "-q", "list_vhosts").split()


def rabbitmq_service(engine, image, folder):
    """A service written for RabbitMQ's image keeps its data on RabbitMQ's volume, unprivileged."""
    conf = folder / "rabbitmq.conf"
    conf.write_text("cluster_name = $(NAME)\n")
    conf.chmod(0o644)
    cases = [
        ("/var/lib/rabbitmq", "999", "1777", "999", ["rabbitmq-server"]),
        ("/var/lib/rabbitmq/mnesia", "999", "755", "999", ["bash", "-c", "exec rabbitmq-server"]),
        ("/bitnami/rabbitmq/mnesia", "1001", "755", "1001", []),
    ]
    for target, owner, mode, user, command in cases:
        volume = engine.run("volume", "create")
        mount = ["-v", f"{volume}:{target}"]
        options = [*mount, "-v", f"{conf}:/etc/rabbitmq/rabbitmq.conf:ro", "-e", "NAME=moved"]
        prepare = f"cd {target} && echo old >theirs && chown -R {owner} . && chmod {mode} ."
        try:
            engine.run("run", "--rm", *mount, image, "sh", "-c", prepare)
            with running(engine, image, *options, command=command) as container:
                engine.run("exec", container, "rabbitmqctl", "add_vhost", "kept")
                assert broker_ids(engine, container, "Uid") == {user}
            with running(engine, image, *options, command=command, is_read_only=False) as container:
                engine.run("exec", container, "rabbitmqctl", "change_password", "guest", "other")
                engine.run(
                    "exec",
                    container,
                    "gosu",
                    "rabbitmq",
                    "rabbitmqctl",
                    "change_password",
                    "guest",
                    "guest",
                )
                http = published_port(engine, container, 15672)
                assert "kept" in [vhost["name"] for vhost in api(http, "/vhosts")]
                assert api(http, "/cluster-name")["name"] == "moved"
                names = engine.run("exec", container, "ls", "-A", "--ignore=mnesia", target)
                assert names.split() == ["sluicemq", "theirs"], names
                theirs = engine.run("exec", container, "stat", "-c", "%u %s", f"{target}/theirs")
                assert theirs == f"{owner} 4", theirs
        finally:
            engine.run("volume", "rm", volume, check=False)


def first_login(engine, image, folder):
    """The image creates only the user that was asked for, and follows rabbitmq.conf about guest."""
    unnamed = ["-e", "RABBITMQ_DEFAULT_USER=", "-e", "RABBITMQ_DEFAULT_PASS="]
    shared = [*unnamed, "-e", "RABBITMQ_PASSWORD=pw"]
    for options, user, password in [
        ([], "guest", "guest"),
        (["-e", "RABBITMQ_USERNAME=app"], "app", "pw"),
        (["-v", "/bitnami"], "user", "pw"),
    ]:
        with running(engine, image, *shared, *options) as container:
            users = api(published_port(engine, container, 15672), "/users", user, password)
            assert [found["name"] for found in users] == [user], users

    conf = folder / "local-guest.conf"
    conf.write_text("loopback_users.guest = true\n")
    conf.chmod(0o644)
    with running(engine, image, "-v", f"{conf}:/etc/rabbitmq/conf.d/20.conf:ro") as container:
        try:
            api(published_port(engine, container, 15672), "/whoami")
        except urllib.error.HTTPError as error:
            assert error.code == 401, error
        else:
            raise AssertionError("guest logged in from outside the container")

    script = "echo default_user=app >/etc/rabbitmq/conf.d/20.conf && rabbitmq-server check-config"
    assert "auth.default_user = app" in engine.run("run", "--rm", image, "sh", "-c", script)


def existing_volume(engine, image, folder):
    """Data in /var/lib/sluicemq stays in use when RabbitMQ's path is mounted."""
    volume = engine.run("volume", "create")
    mount = ["-v", f"{volume}:/var/lib/sluicemq"]
    try:
        with running(engine, image, *mount) as container:
            engine.run("exec", container, "rabbitmqctl", "add_vhost", "kept")
        with running(engine, image, *mount, "-v", "/var/lib/rabbitmq") as container:
            assert "kept" in engine.run("exec", container, "rabbitmqctl", "list_vhosts")
    finally:
        engine.run("volume", "rm", volume, check=False)


def new_volumes(engine, image, folder):
    """A new volume or a directory that the engine creates gets the data, wherever it is mounted."""
    for target, user in [
        ("/var/lib/rabbitmq/mnesia", []),
        ("/var/lib/rabbitmq/mnesia", ["--user", "rabbitmq"]),
        ("/var/lib/rabbitmq/mnesia/rabbit@mq", []),
        ("/opt/bitnami/rabbitmq/.rabbitmq/mnesia", []),
    ]:
        with new_volume(engine) as volume:
            with running(engine, image, "-v", f"{volume}:{target}", *user) as container:
                engine.run("exec", container, "test", "-d", f"{target}/sluicemq/journal")
                assert broker_ids(engine, container, "Uid") == {IMAGE_USER}, target

    mount = ["-v", f"{folder}/created-by-engine:/var/lib/rabbitmq"]
    code, log = refusal(engine, image, *mount, "--user", "rabbitmq")
    assert code == 69 and "remove `user:`" in log, log
    try:
        with running(engine, image, *mount) as container:
            engine.run("exec", container, "rabbitmqctl", "add_vhost", "kept")
        with running(engine, image, *mount, "--user", "rabbitmq") as container:
            assert "kept" in vhosts(engine, container)
    finally:
        engine.run("run", "--rm", *mount, image, "rm", "-rf", "/var/lib/rabbitmq/sluicemq")


def node_directory(engine, image, folder):
    """The tools find a moved HTTP API through the data on the volume of a single node."""
    moved = mounted(folder, "rabbitmq.conf", "management.tcp.port = 8080\n")
    with running(engine, image, "-v", "/var/lib/rabbitmq/mnesia/rabbit@mq", *moved) as container:
        assert "/" in vhosts(engine, container)


def stepping_down(engine, image, folder):
    """The broker never runs as root, and data stays with the user who wrote it."""
    with running(engine, image, "--group-add", "4242", command=["sluicemq"]) as container:
        assert broker_ids(engine, container, "Uid") == {IMAGE_USER}
        assert broker_ids(engine, container, "Gid") == {IMAGE_USER}
        assert broker_ids(engine, container, "Groups") == {IMAGE_USER, "4242"}
        assert broker_ids(engine, container, "CapPrm") == {"0" * 16}

    with new_volume(engine) as volume:
        mount = ["-v", f"{volume}:/var/lib/sluicemq"]
        code, log = refusal(engine, image, *mount, "--cap-drop", "ALL")
        assert code == 69 and 'user: "10001:10001"' in log, log
        with running(engine, image, *mount, "--cap-drop", "ALL", "--user", "10001") as container:
            engine.run("exec", container, "rabbitmqctl", "add_vhost", "kept")
        # The volume of release 0.5.0 is root's, and the files in it are those of its user.
        for owner, user in [("10001", IMAGE_USER), ("54321", "54321"), ("0", IMAGE_USER)]:
            script = f"cd /var/lib/sluicemq && chown -R {owner}:{owner} . && chown 0:0 ."
            engine.run("run", "--rm", *mount, image, "sh", "-c", script)
            with running(engine, image, *mount) as container:
                assert broker_ids(engine, container, "Uid") == {user}, owner
                assert "kept" in vhosts(engine, container), owner


INIT_SCRIPT = """#!/bin/bash
set -e
echo 'cluster_name = derived' >/etc/rabbitmq/rabbitmq.conf
(
  for i in {1..600}; do rabbitmqctl add_vhost made && break; sleep 0.1; done
) &
exec docker-entrypoint.sh rabbitmq-server
"""

DERIVED_IMAGE = """
COPY init.sh .
RUN chmod +x /init.sh && chown rabbitmq:rabbitmq /init.sh /var/log/rabbitmq
RUN rabbitmq-plugins enable --offline rabbitmq_shovel
CMD ["/init.sh"]
"""


def derived_image(engine, image, folder):
    """An image with its own script builds as root, writes the configuration and waits in Bash."""
    context = folder / "derived"
    context.mkdir()
    (context / "init.sh").write_text(INIT_SCRIPT)
    (context / "Dockerfile").write_text(f"FROM {image}{DERIVED_IMAGE}")
    engine.build("-t", "sluicemq-test-derived", str(context), show_progress=False)
    try:
        with running(engine, "sluicemq-test-derived", is_read_only=False) as container:
            until("the script's loop has succeeded", lambda: "made" in vhosts(engine, container))
            http = published_port(engine, container, 15672)
            assert api(http, "/cluster-name")["name"] == "derived"
            assert broker_ids(engine, container, "Uid") == {IMAGE_USER}
            assert engine.run("exec", container, "bash", "-c", "echo {1..3}") == "1 2 3"
    finally:
        engine.run("image", "rm", "-f", "sluicemq-test-derived", check=False)


def health_commands(engine, image, folder):
    """The usual health checks pass while the broker runs, and fail without it."""
    commands = [
        "gosu rabbitmq rabbitmq-diagnostics -q ping",
        "su-exec rabbitmq rabbitmqctl status",
        "/opt/rabbitmq/sbin/rabbitmq-diagnostics -q check_port_connectivity",
        "bash -c '</dev/tcp/localhost/5672'",
        "curl -fsu guest:guest http://localhost:15672/api/health/checks/alarms",
    ]
    with running(engine, image) as container:
        for command in commands:
            engine.run("exec", container, "sh", "-c", command)
        script = "".join(f"{command} >/dev/null 2>&1 && echo passed\n" for command in commands)
        assert engine.run("run", "--rm", image, "sh", "-c", f"{script}echo done") == "done"
        engine.run("exec", container, "kill", "1")
        assert engine.run("wait", container) == "0"


SETUP_THEN_STOP = """
rabbitmq-server -detached
rabbitmqctl await_startup
rabbitmqctl add_user dev dev
rabbitmqctl set_user_tags dev management
rabbitmqctl stop
while pgrep -x sluicemq; do sleep 0.1; done
touch /tmp/stopped
rabbitmq-server
"""


def setup_then_stop(engine, image, folder):
    """A command starts the broker, sets it up, stops it and starts it again."""
    check = "--health-cmd=test -e /tmp/stopped && sluicectl health ready"
    command = ["sh", "-ec", SETUP_THEN_STOP]
    with running(engine, image, check, command=command, is_read_only=False) as container:
        http = published_port(engine, container, 15672)
        assert api(http, "/whoami", "dev", "dev")["name"] == "dev"


def erlang_files(engine, image, folder):
    """The settings of rabbitmq.config and advanced.config are applied, or stop the start."""
    login = '[{rabbit, [{default_user, <<"app">>}, {default_pass, <<"pw">>},\n'
    login += "{tcp_listeners, [5672]}, {heartbeat, 60}]}]."
    options = [*NO_FIRST_USER, *mounted(folder, "rabbitmq.config", login)]
    with running(engine, image, *options) as container:
        users = api(published_port(engine, container, 15672), "/users", "app", "pw")
        assert [user["name"] for user in users] == ["app"], users
        connect(published_port(engine, container, 5672), "app", "pw").close()

    loading = '[{rabbitmq_management, [{load_definitions, "/etc/rabbitmq/shop.json"}]}].'
    options = [
        *mounted(folder, "rabbitmq.config", loading),
        *mounted(folder, "shop.json", json.dumps({"vhosts": [{"name": "shop"}]})),
        *mounted(folder, "advanced.config", "[{rabbit, [{consumer_timeout, undefined}]}]."),
    ]
    with running(engine, image, *options) as container:
        assert "shop" in vhosts(engine, container)
        report = engine.run("exec", container, "rabbitmq-server", "check-config")
        assert "quorum.consumer_timeout = off" in report, report

    tls = mounted(folder, "advanced.config", "[{rabbit, [\n{ssl_listeners, [5671]}]}].")
    code, log = refusal(engine, image, *tls)
    assert code == 78 and "advanced.config:2:1: ssl_listeners" in log, log


def standard_output(engine, container):
    return engine.run("logs", container)


def ready_line(engine, image, folder):
    """The modules of Testcontainers find their line once, and can connect when they have."""
    # The module for Go names a file of its own. The level of the log file is not the console's.
    name = "rabbitmq-testcontainers.conf"
    conf = mounted(folder, name, "default_user = app\ndefault_pass = pw\nlog.file.level = error\n")
    variable = f"--env=RABBITMQ_CONFIG_FILE=/etc/rabbitmq/{name}"
    container = engine.run("run", "-d", "-p", "127.0.0.1::5672", *conf, variable, image)
    try:
        # The module for Rust reads only this stream.
        until(
            "the line is on standard output",
            lambda: "Server startup complete" in standard_output(engine, container),
        )
        connect(published_port(engine, container, 5672), "app", "pw").close()
        pattern = r".*Server startup complete; \d+ plugins started\."
        lines = [line for line in logged(engine, container) if "startup complete" in line]
        assert len(lines) == 1 and re.fullmatch(pattern, lines[0]), lines
        labels = json.loads(engine.run("inspect", "-f", "{{json .Config.Labels}}", container))
        assert labels["org.springframework.boot.service-connection"] == "rabbitmq"
    finally:
        engine.run("rm", "-f", "-v", container, check=False)


def tls_listener_line(engine, image, folder):
    """With TLS, the module for Go also waits for the listener's line."""
    files = folder / "tls"
    files.mkdir()
    files.chmod(0o755)
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=mq -keyout key.pem -out cert.pem"
    subprocess.run(request.split(), cwd=files, check=True, capture_output=True)
    for file in files.iterdir():
        file.chmod(0o644)
    conf = "listeners.tcp = none\nlisteners.ssl.default = 5671\n"
    conf += "ssl_options.certfile = /tls/cert.pem\nssl_options.keyfile = /tls/key.pem\n"
    options = ["-v", f"{files}:/tls:ro", *mounted(folder, "rabbitmq.conf", conf)]
    if not socket.has_dualstack_ipv6():
        raise Skip("this machine has no IPv6")
    with running(engine, image, *options) as container:
        line = "started TLS (SSL) listener on [::]:5671"
        until("the line is logged", lambda: line in "\n".join(logged(engine, container)))


def seconds_from_ready_to_healthy(engine, image):
    since = str(int(time.time()))
    container = engine.run("run", "-d", image)
    try:
        wait_until_healthy(engine, container)
        lines = logged(engine, container, "--timestamps")
        ready = next(line for line in lines if "Server startup complete" in line).split()[0]
        events = [
            "events", "--since", since, "--until", f"{time.time():.6f}",
            "--format", "{{.TimeNano}}",
            "--filter", f"container={container}", "--filter", "event=health_status",
        ]  # fmt: skip
        healthy = int(until("the engine reports the change", lambda: engine.run(*events)))
        return healthy / 1e9 - datetime.datetime.fromisoformat(ready).timestamp()
    finally:
        engine.run("rm", "-f", "-v", container, check=False)


def quick_health(engine, image, folder):
    """The image's own check turns healthy within a second of the ready line."""
    # A busy machine can delay one start, but a wrong interval delays all.
    deadline = time.monotonic() + PATIENCE_S
    while (delay := seconds_from_ready_to_healthy(engine, image)) >= 1:
        assert time.monotonic() < deadline, f"healthy only {delay:.1f} s after the ready line"
    say(f"ready to healthy: {delay * 1000:.0f} ms")


PARTS = {
    "rabbitmq": rabbitmq_service,
    "login": first_login,
    "volume": existing_volume,
    "new-volumes": new_volumes,
    "node-directory": node_directory,
    "user": stepping_down,
    "derived": derived_image,
    "checks": health_commands,
    "setup": setup_then_stop,
    "erlang": erlang_files,
    "ready": ready_line,
    "tls": tls_listener_line,
    "healthy": quick_health,
}
