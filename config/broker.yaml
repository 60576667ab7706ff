# Every setting of SluiceMQ with its default. A configuration file needs only the keys that differ.
#
#   sluicemq --config broker.yaml
#
# Layers, the later one wins key by key (a list replaces a list, names come to names):
#   built-in defaults (this file) < the file of --config < conf.d/*.yaml beside it, by name
#   < environment < --set and other options.
# In the environment two underscores go one level down: SLUICEMQ__LISTENERS__AMQP=127.0.0.1:5673
# On the command line: --set listeners.amqp=127.0.0.1:5673
#
# Sizes:      a number of bytes, or with a unit: kB MB GB TB (powers of 1000), KiB MiB GiB TiB (1024).
# Time spans: with a unit: ms s m h d, also together (1h30m). A number alone counts milliseconds.
# Lists:      in the environment and with --set also as a,b or [a, b]; [] is the empty list.
# Names:      in the environment and with --set as {name: {key: value}}; or, for a name of small
#             letters without dots, as one key more: --set flow.users.batch.channel_flow=never
# A key that is not in this file is an error, so that a typing error cannot pass for a setting.

node:
  # Name of the node in the HTTP API and in metrics. Default: rabbit@ and the name of the host,
  # the form that tools made for RabbitMQ expect.
  name: null
  # Name of the cluster, by which dashboards tell several brokers apart, until somebody gives it
  # another over HTTP. Default: the node's name.
  cluster_name: null
  # The type of queues that do not name one: classic or quorum. A virtual host may say another.
  default_queue_type: classic
  # Product name in the AMQP handshake. Some clients choose their behaviour by it: set RabbitMQ
  # for those that work with nothing else. Then a channel.flow from a client is refused (540), too,
  # as RabbitMQ does; else its deliveries pause.
  product: SluiceMQ
  # Folder for everything durable, made if it is missing. Relative to the working directory.
  # One broker at a time may use it. --data-dir sets it, too.
  data_dir: data

# Where the broker waits for connections: PORT (every interface), ADDRESS:PORT, [IPv6]:PORT or off.
# Port 0 takes a free port; the line that begins with "ready" tells which.
listeners:
  # AMQP 0-9-1 over TCP.
  amqp: 5672
  # AMQP 0-9-1 over TLS, by convention on 5671. Needs tls.certificate and tls.private_key.
  amqps: off
  # The HTTP API.
  management: 15672
  # The HTTP API over TLS, by convention on 15671. Needs the same two.
  management_tls: off
  # Metrics and health for machines, without login.
  metrics: 15692
  # Other nodes of a cluster, by convention on 25672. Opened only when cluster.nodes names any.
  cluster: off

management:
  # What stands before every path of the HTTP API, for a proxy that passes it on: /rabbitmq makes
  # /rabbitmq/api/overview.
  path_prefix: ''
  # Whether /metrics tells queues, channels and exchanges apart, as /metrics/per-object always does.
  # Thousands of queues make many lines.
  metrics_per_object: false

# Encryption of the listeners that have it. Files are PEM, relative to the folder of this file;
# they are read again when they change, and connections that come then go by them.
tls:
  # Our certificate, then those between it and its authority.
  certificate: null
  # The private key of the certificate.
  private_key: null
  # Other certificates for clients that ask for a name (SNI), each as
  # NAME=CERTIFICATE_FILE:KEY_FILE.
  certificates_by_name: []
  # Authorities that clients' certificates are checked against.
  client_authorities: null
  # Whether clients show a certificate: off, optional, required. One that is shown must be good.
  client_certificates: off
  # The oldest version that is spoken: 1.2 or 1.3.
  minimum_version: 1.2
  # Cipher suites that may be used, by their standard names or OpenSSL's; none: all safe ones.
  cipher_suites: []
  # Which name of a client's certificate the mechanism EXTERNAL takes for the user's:
  # distinguished_name, common_name or subject_alternative_name. Changes at the next start.
  login_from: distinguished_name
  # Which alternative name is meant: its kind (dns, ip, email, uri or other_name), and its place
  # among those of the kind, from 0.
  login_san_type: dns
  login_san_index: 0

auth:
  # SASL mechanisms that clients are offered. PLAIN and AMQPLAIN carry a name and a password;
  # ANONYMOUS logs in as anonymous_user without either; EXTERNAL takes the name in the client's
  # TLS certificate (see tls.login_from) and is offered to clients that showed one.
  mechanisms: [ANONYMOUS, AMQPLAIN, PLAIN]
  # Users that may log in from this machine only. guest's password is known to everybody:
  # take guest off this list only in closed networks.
  loopback_users: [guest]
  # The user and password that ANONYMOUS logs in with. They are checked like any other: it ends
  # when guest's password is changed, and loopback_users binds it. A null user switches it off.
  anonymous_user: guest
  anonymous_password: guest
  # How long a refused client waits until its socket is closed, to slow down guessing.
  failure_delay: 3s
  # The administrator and the virtual host that the first start creates, when the data folder
  # holds no users yet. RABBITMQ_DEFAULT_USER, RABBITMQ_DEFAULT_PASS and RABBITMQ_DEFAULT_VHOST,
  # or the same with _FILE behind for the name of a file that holds the value, win over these
  # three.
  default_user: guest
  default_password: guest
  default_vhost: /

definitions:
  # File of definitions (RabbitMQ's JSON, or the same as YAML), or a folder of them (*.json, *.yaml,
  # by name), that is imported at the start, before anybody connects. It adds and updates, and deletes nothing. Relative to the folder of
  # this file.
  path: null
  # A file that was imported already and has not changed is passed over, so that what was changed
  # since by other ways stays.
  skip_if_unchanged: true

policies:
  # File with policies (and NAME.d/*.yaml beside it), or a folder of *.yaml. Relative to the
  # folder of this file. Default: policies.yaml or policies.d beside the configuration file, if
  # there. Changes are seen by themselves and put into force whole or not at all. All nodes of a
  # cluster need the same files; one without any leaves those of the others alone.
  path: null

storage:
  # Size of one file of the journal (write-ahead log), 1MiB to 1GiB. A file that is full is
  # emptied and used again.
  journal_file_size: 64MiB
  # The journal's files together stay under this size; at least two of journal_file_size.
  # More room lets more messages come and go without being copied, at the price of a longer start.
  # In a cluster it is exceeded while the oldest file waits for a majority; the log says so.
  journal_cap: 256MiB
  # Size of the files for messages that outlive the journal, 64KiB to 1GiB. Space comes back by
  # whole segments, so smaller ones free it sooner and larger ones read faster.
  segment_size: 16MiB

memory:
  # Publishers are held while the broker uses more memory than this: a share of the machine's
  # memory (of the container's limit, if there is one) from 0 to 1, or a size such as 2GiB.
  # Connections that only publish are not read then; those that consume are, so that acks free
  # memory. 0 holds every publisher.
  high_watermark: 0.6
  # The share of it in percent that messages may take which wait, in queues or with their
  # publishers; the rest is for what is handed out to consumers. When it is used up, the publishers
  # of the queues that take most of it are held. 0 or 100 make one pool of both sides.
  producer_percent: 60

disk:
  # Publishers are held while the data folder's file system has less free space than this and 64 MiB,
  # which are kept for acks: consumers go on, and so do publishers once there is room.
  free_limit: 50MB

# Publishers of a queue that is above its capacity wait, channel by channel; a capacity comes from a
# policy or an argument of the queue. Confirms are withheld meanwhile, consumers go on.
# A client is judged once, when it connects: new values of channel_flow, blocked_notice, clients,
# users and vhosts count at once for connections that come then. The rest waits for the next start.
flow:
  # Longest time that a message waits for its queue. Then it is nacked, or the channel is closed
  # with 406 when it has no confirms: two queues that wait for each other must not wait for ever.
  # A queue's own hold-timeout wins.
  hold_timeout: 2m
  # Time between two log lines about a channel that is held.
  hold_notify_period: 5s
  # Time after channel.flow in which publishes that were under way come without blame, and for
  # which refused messages of a channel without confirms are dropped before it is closed.
  grace: 5s
  # Messages of one channel that wait in memory. Beyond it a connection that only publishes is not
  # read, and what still comes waits on disk.
  park_memory: 4MiB
  # Messages of one channel that wait on disk. Beyond it they are nacked, or the channel is closed.
  park_disk: 64MiB
  # The same for all channels together: what is over in memory goes to disk, on disk is refused.
  park_memory_total: 128MiB
  park_disk_total: 1GiB
  # Who is asked to pause with channel.flow: auto (clients known to obey it, or that announce the
  # capability channel_flow_aware), always, never. Most libraries do not obey it, and some lose
  # their connection over it.
  channel_flow: auto
  # Who is told connection.blocked, among clients that announce the capability: auto (not lapin
  # while it consumes, whose acks would stop), always, never.
  blocked_notice: auto
  # What auto knows of client libraries, beyond the built-in table or against it; for a library of
  # your own, or a version that behaves otherwise. An entry says whether channel.flow stops the
  # library's publishing (obeys_flow), whether connection.blocked stops its acks, too
  # (stops_acks_when_blocked), or both; of the entries that fit a client, the first that says
  # something of it counts. product is what the client announces, whole; platform is the beginning
  # of what it announces (unset: any). The client's own channel_flow_aware wins.
  #   clients:
  #     - {product: our publisher, obeys_flow: true}
  #     - {product: RabbitMQ, platform: Java, obeys_flow: false, stops_acks_when_blocked: true}
  clients: []
  # channel_flow and blocked_notice for the connections of some users, whose clients are known to
  # bear more than others, or less: auto, always or never. What is unset is as for everybody.
  #   users: {batch: {channel_flow: never, blocked_notice: always}}
  users: {}
  # channel_flow for the connections to some virtual hosts. A user's word wins.
  #   vhosts: {telemetry: {channel_flow: never}}
  vhosts: {}

# What one client may ask for.
limits:
  # Largest frame that is offered to clients, 8KiB to 16MiB. Larger bodies travel in several.
  frame_max: 128KiB
  # Channels that one connection may have open at once, 1 to 65535.
  channel_max: 2047
  # Heartbeat period that is proposed to clients, in whole seconds up to 65535s; off proposes none.
  # A connection that is silent for two periods is taken for dead.
  heartbeat: 1m
  # Largest message body, up to 512MiB. A larger one closes the publisher's channel.
  max_message_size: 16MiB
  # Connections to this node at once, 1 to 1000000. One more is closed as soon as it is accepted.
  # Each takes a file descriptor: the system's limit (ulimit -n) must be higher.
  max_connections: 65536
  # Time that a client has to log in. Longer makes it easier to hold sockets without a login.
  handshake_timeout: 10s

# Defaults of quorum queues, for what neither a policy nor an argument of the queue says.
quorum:
  # How long a consumer may keep a delivery without settling it; off for ever.
  # A consumer that hangs keeps messages from others, and from being deleted.
  consumer_timeout: 30m
  # What happens then:
  #   close   the channel is closed with 406 PRECONDITION_FAILED and all its deliveries return
  #   cancel  the consumer is cancelled if its client understands that, else as close (RabbitMQ 4.3)
  #   return  only the late delivery returns; its late ack is ignored
  consumer_timeout_action: close
  # Returns after which a message is dead-lettered, or dropped without a dead-letter exchange, so
  # that a message which crashes its consumers does not do so for ever: a number or unlimited.
  delivery_limit: 20
  # What counts as a return:
  #   returns   each nack, reject, recover, lost connection, timeout
  #   failures  reject and lost connection only (RabbitMQ 4.3)
  delivery_limit_counts: returns
  # How surely the dead letters of a queue with a dead-letter exchange reach their targets:
  #   at-most-once   published once, without waiting
  #   at-least-once  the queue keeps a dead letter until every target has confirmed it
  dead_letter_strategy: at-most-once
  # Returned messages that are held back before they are delivered again, so that what failed now
  # is not tried again at once: disabled, all, failed (reject, lost connection), returned (others).
  delayed_retry_type: disabled
  # The delay of the first return, and the longest one. At least 1ms.
  delayed_retry_min: 1s
  delayed_retry_max: 1m
  # By how much the delay grows with each return, 1 to 1000: min, min * 2, min * 4 ... with 2.
  # null grows linearly as RabbitMQ does: min, min * 2, min * 3 ...
  delayed_retry_multiplier: null
  # By up to how many percent each delay is shortened, so that messages that failed together do not
  # all come back together. 0 to 100.
  delayed_retry_jitter: 0
  # Messages expire wherever they are in the queue. false is RabbitMQ's way, which costs no memory:
  # they expire at the head, and one behind a message that lives longer waits for it.
  expire_anywhere: false
  # A message that one consumer returns more than so many times within a minute is reported with
  # the consumer and its client, also in classic queues. A number, or unlimited for no reports.
  poison_loop_returns: 10
  # Replica groups that the quorum queues of a cluster are spread over, 1 to 256; a node that stands
  # alone puts them all into the first. A queue stays in the group it was made in: the number may be
  # raised for a data folder, but not lowered. In a cluster with five or more, the last two are for
  # queues with an unusual x-quorum-initial-group-size.
  groups: 8

# Nodes that share quorum queues, users, policies and topology. A node without `nodes` stands alone.
cluster:
  # This node's number among `nodes`. Nodes of a cluster are named rabbit-NUMBER@HOST, whatever
  # node.name says.
  node: 0
  # The nodes that the cluster begins with, this one too, as NUMBER@HOST:PORT of listeners.cluster;
  # the same on all of them:
  #   nodes: [1@10.0.0.1:25672, 2@10.0.0.2:25672, 3@10.0.0.3:25672]
  # A DNS name that has the addresses of all nodes will do; a node that moves is found again by it:
  #   nodes: [1-3@sluicemq.internal:25672]
  # A node that joins later, with an empty data folder, names itself and one that is in.
  nodes: []
  # What every node must know to be let in. Needed once there are nodes; never written to the log.
  secret: ''
  # Whether the links between nodes run through TLS. Both ends show tls.certificate, which must be
  # for the host that is written in `nodes` and of one of tls.client_authorities; the same on all.
  tls: false
  # Members of each replica group, 1 to 9; never more than there are nodes. Three outlive the loss of
  # one node, five that of two. The others reach the queues over the links between nodes.
  group_size: 3

log:
  # Least level that is written: error, warn, info, debug or trace. Exceptions for parts of the
  # broker follow after commas: info,storage=debug. The consensus library is silent unless it is
  # asked for by name: info,openraft=info
  level: info
  # Shape of the lines on standard error: text, json, or auto (text, coloured on a terminal).
  format: auto

shutdown:
  # A stop by TERM or INT closes connections and writes everything down. After this time the
  # process ends all the same; nothing that was confirmed is lost then either.
  drain_timeout: 30s
