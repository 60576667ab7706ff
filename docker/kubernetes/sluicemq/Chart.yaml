apiVersion: v2
name: sluicemq
description: SluiceMQ, an AMQP 0-9-1 broker with quorum-style queues
type: application
version: 0.7.0
appVersion: "0.7.0"
keywords: [amqp, broker, messaging, queue]
