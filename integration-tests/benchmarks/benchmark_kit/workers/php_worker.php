<?php
// The equivalent of pika_worker.py with php-amqplib, with the same arguments and output.

require 'PhpAmqpLib/autoload.php';

const PREFETCH = 20;
const TASK_SECONDS = 5;

[, $port, $vhost, $acks] = $argv;
echo "started\n";
$busyUntil = fgets(STDIN);
$task = function ($message) use ($acks, $busyUntil): void {
    if (microtime(true) < (float) $busyUntil) {
        sleep(TASK_SECONDS);
    }
    echo $message->get('application_headers')['number'], "\n";
    if ($acks === 'manual') {
        $message->ack();
    }
};
while (true) {
    try {
        $connection = new PhpAmqpLib\Connection\AMQPStreamConnection(
            '127.0.0.1', $port, 'guest', 'guest', $vhost
        );
        $channel = $connection->channel();
        $channel->basic_qos(0, PREFETCH, false);
        $channel->basic_consume('tasks', no_ack: $acks === 'automatic', callback: $task);
        while ($channel->is_consuming()) {
            $channel->wait();
        }
    } catch (PhpAmqpLib\Exception\AMQPExceptionInterface) {
        echo "disconnected\n";
        sleep(1);
    }
}
