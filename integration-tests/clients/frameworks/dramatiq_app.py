"""A Dramatiq application. As a program, it sends the message that its arguments describe."""

import os
import sys

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker

import runs

dramatiq.set_broker(RabbitmqBroker(url=os.environ["FRAMEWORK_URL"], confirm_delivery=True))


def _work(name: str, failures: int) -> None:
    if runs.record(name) <= failures:
        raise RuntimeError("failing as asked")
    runs.record(f"{name} finished")


work = dramatiq.actor(_work, actor_name="work", max_retries=2, min_backoff=100, max_backoff=200)

if __name__ == "__main__":
    name, failures, delay_ms = sys.argv[1:]
    work.send_with_options(args=(name, int(failures)), delay=int(delay_ms) or None)
