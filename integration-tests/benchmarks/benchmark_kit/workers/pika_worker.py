"""A worker that does not read during a task, and reconnects after an error.

The arguments are the port, the virtual host, and `manual` or `automatic` acks. It prints `started`,
and reads the Unix time from which tasks take no time. It then prints the number of each finished
task, and `disconnected`.
"""

import sys
import time

import pika

PREFETCH, TASK_SECONDS = 20, 5


def work(port: str, vhost: str, acks: str, busy_until: str) -> None:
    parameters = pika.ConnectionParameters("127.0.0.1", int(port), vhost)
    channel = pika.BlockingConnection(parameters).channel()
    channel.basic_qos(prefetch_count=PREFETCH)
    for delivery, properties, _ in channel.consume("tasks", auto_ack=acks == "automatic"):
        if time.time() < float(busy_until):
            time.sleep(TASK_SECONDS)
        print(properties.headers["number"], flush=True)
        if acks == "manual":
            channel.basic_ack(delivery.delivery_tag)


if __name__ == "__main__":
    print("started", flush=True)
    arguments = [*sys.argv[1:], input()]
    while True:
        try:
            work(*arguments)
        except pika.exceptions.AMQPError:
            print("disconnected", flush=True)
            time.sleep(1)
