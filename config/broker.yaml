# Every SluiceMQ setting with its default. Your own file needs only the keys that differ.
#
#   sluicemq --config broker.yaml
#
# Sources, from lowest to highest precedence (lists are replaced, maps are merged):
#   built-in defaults (this file) < rabbitmq.conf < the --config file
#   < conf.d/*.yaml beside it, in name order < environment < --set and other options.
# In the environment, two underscores separate levels: SLUICEMQ__LISTENERS__AMQP=127.0.0.1:5673
# On the command line: --set listeners.amqp=127.0.0.1:5673
#
# Sizes:     bytes, or with a unit: kB MB GB TB (powers of 1000), KiB MiB GiB TiB (powers of 1024).
# Durations: with a unit: ms s m h d, also combined (1h30m). A plain number means milliseconds.
# Lists:     in the environment and with --set, a,b or [a, b]; [] is the empty list.
# Maps:      in the environment and with --set, {name: {key: value}}. A lower-case name without
#            dots can also be part of the key: --set flow.users.batch.channel_flow=never
# An unknown key is an error, so that a typo cannot pass for a setting.
#
# Each key has a scope. A local key may differ between the nodes of a cluster, and a shared one should
# not. A key that is fixed at creation takes effect at the first start.

node:
  # Node name in the HTTP API and in metrics. Default: rabbit@HOSTNAME, the form that tools for
  # RabbitMQ expect. Scope: local.
  name: null
  # Cluster name, which dashboards use to tell brokers apart. A name set over HTTP replaces it.
  # Default: the node name. A cluster keeps the name that a node last started with, or else that of
  # its first node. Scope: shared.
  cluster_name: null
  # Zone in which the node runs, such as an availability zone or a rack, in at most 255 bytes. A
  # cluster spreads the replicas of each queue over its zones. Scope: local.
  zone: ''
  # Up to 64 names and values of 1 to 255 bytes that describe the node. The HTTP API shows them, and
  # one of them can be the zone: see cluster.placement_tag. Scope: local.
  tags: {}
  # Type of queues that are declared without x-queue-type: classic, quorum or stream. A virtual
  # host's default queue type overrides it. Scope: shared.
  default_queue_type: classic
  # Product name in the AMQP handshake. Set it to RabbitMQ for clients that accept nothing else.
  # The broker then also refuses channel.flow from clients (540), as RabbitMQ does, instead of
  # pausing their deliveries. Scope: shared.
  product: SluiceMQ
  # Directory for all durable data, created if missing. Relative to the working directory. Only
  # one broker can use it at a time. --data-dir also sets it. Scope: local.
  data_dir: data

# Each listener is PORT (all interfaces), ADDRESS:PORT, [IPv6]:PORT or off. Port 0 picks a free
# port; the "ready" line on standard error shows which.
listeners:
  # AMQP 0-9-1 over TCP. Scope: local.
  amqp: 5672
  # AMQP 0-9-1 over TLS, usually on 5671. Needs tls.certificate and tls.private_key. Scope: local.
  amqps: off
  # Further addresses for amqp and for amqps. They are not opened while that listener is off.
  # Scope: local.
  #   additional_amqp: ['[::1]:5672', 10.0.0.1:5672]
  additional_amqp: []
  additional_amqps: []
  # The HTTP API and the web UI. Scope: local.
  management: 15672
  # The HTTP API and the web UI over TLS, usually on 15671. Needs a certificate and a private key
  # in tls or management_tls. Scope: local.
  management_tls: off
  # Prometheus metrics and health probes. See management.metrics_need_login. Scope: local.
  metrics: 15692
  # Links between cluster nodes, usually on 25672. Opened only when cluster.nodes is set.
  # Scope: local.
  cluster: off

# The PROXY protocol, versions 1 and 2, by which a load balancer passes on its clients' addresses.
# Set both keys or neither.
proxy_protocol:
  # The keys of `listeners` that use it: amqp, amqps, additional_amqp, additional_amqps, management,
  # management_tls or metrics. Scope: local.
  listeners: []
  # Addresses or networks of the proxies. On those listeners they must send a header. Everyone else
  # connects directly and must not send one. Scope: local.
  #   trusted_sources: [10.0.0.5, 10.1.0.0/24]
  trusted_sources: []

management:
  # Prefix of every HTTP API path, for a reverse proxy that forwards it: /rabbitmq gives
  # /rabbitmq/api/overview. Scope: local.
  path_prefix: ''
  # Whether /metrics has series per queue, channel and exchange, as /metrics/per-object always
  # does. With thousands of queues the response is large. Scope: local.
  metrics_per_object: false
  # Whether the metrics listener requires a user name and password. Health probes stay open.
  # Scope: local.
  metrics_need_login: false
  # The addresses and networks to which metrics show the names of virtual hosts, queues, exchanges,
  # links and clients without a login. Others get only the node's totals. Scope: local.
  metrics_trusted_networks: [127.0.0.0/8, "::1", 10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, 100.64.0.0/10, 169.254.0.0/16, "fc00::/7", "fe80::/10"]
  # Origins whose pages may call the HTTP API from a browser (CORS), or '*' for all. Scope: local.
  #   cors_allow_origins: ['https://dashboard.example.com']
  cors_allow_origins: []
  # How long browsers may cache the answer to a CORS preflight request, or off to send no limit.
  # Scope: local.
  cors_max_age: 30m

# Settings of all TLS listeners. Files are PEM, relative to the configuration file's directory.
# They are reloaded when they change, and apply to new connections.
tls:
  # The server certificate, followed by its intermediate certificates. Scope: local.
  certificate: null
  # The certificate's private key. Scope: local.
  private_key: null
  # Password of encrypted private keys; never logged. Scope: local.
  key_password: null
  # Certificates for clients that request a server name (SNI), each as
  # NAME=CERTIFICATE_FILE:KEY_FILE. Scope: local.
  certificates_by_name: []
  # CA certificates that client certificates are verified against. Scope: local.
  client_authorities: null
  # Whether clients present a certificate: off, optional or required. A presented certificate
  # must be valid. Scope: local.
  client_certificates: off
  # Certificate revocation lists (CRLs) that client certificates are checked against: PEM or DER
  # files, or directories of them. Empty disables the check. Scope: local.
  revocation_lists: []
  # Most intermediate certificates between a client's certificate and its CA: 0 to 255, or
  # unlimited. Scope: local.
  chain_depth_max: unlimited
  # Oldest TLS version accepted: 1.2 or 1.3. Scope: local.
  minimum_version: 1.2
  # Allowed cipher suites, by standard or OpenSSL name. Empty allows all safe ones. Scope: local.
  cipher_suites: []
  # The part of a client certificate that the EXTERNAL mechanism uses as the user name:
  # distinguished_name, common_name or subject_alternative_name. A change needs a restart.
  # Scope: local.
  login_from: distinguished_name
  # With subject_alternative_name, the type of name to use: dns, ip, email, uri or other_name.
  # Scope: local.
  login_san_type: dns
  # With subject_alternative_name, the position among the names of that type, from 0. Scope: local.
  login_san_index: 0

# TLS settings of listeners.management_tls, where they differ from those of AMQP. If any key here
# differs from its default, this section is used instead of tls.
management_tls:
  # As in tls. Without a certificate, the certificates and keys of tls are used. Scope: local.
  certificate: null
  private_key: null
  key_password: null
  # As in tls, and not inherited from it: how client certificates are verified. Scope: local.
  client_authorities: null
  client_certificates: off
  revocation_lists: []
  chain_depth_max: unlimited
  # As in tls, and not inherited from it: the accepted versions and cipher suites. Scope: local.
  minimum_version: 1.2
  cipher_suites: []

auth:
  # The back ends that a login is tried against, in order: internal (the users that the broker
  # stores), oauth2, ldap and http. The first that accepts it also decides the user's permissions.
  # With ldap+internal, the first checks the password and the second gives the permissions.
  # Scope: shared.
  backends: [internal]
  # SASL mechanisms offered to clients. PLAIN and AMQPLAIN send a user name and a password.
  # ANONYMOUS logs in as anonymous_user. EXTERNAL takes the user name from the client certificate
  # (see tls.login_from) and is offered only to clients that presented one. Scope: local.
  mechanisms: [ANONYMOUS, AMQPLAIN, PLAIN]
  # Users that can log in only from this machine, whatever their password. Default: guest, or nobody
  # with guest_from_private_networks. An account whose password is guest is restricted in the same
  # way under any name, unless this key is a list without guest. Scope: shared.
  #   loopback_users: [guest, monitor]
  loopback_users: null
  # Whether an account whose password is guest can also log in from private networks, as in the
  # container image. A user that loopback_users lists cannot. Scope: local.
  guest_from_private_networks: false
  # The credentials that ANONYMOUS logs in with. They are checked like any others, including
  # against loopback_users, so changing guest's password disables it. So does a null user.
  # Scope: local.
  anonymous_user: guest
  anonymous_password: guest
  # Delay before the socket of a refused client is closed, to slow down password guessing.
  # Scope: local.
  failure_delay: 3s
  # How new passwords are stored: sha256, sha512, or pbkdf2_sha256, which is slow on purpose.
  # Stored passwords keep their algorithm until they are set again. Scope: shared.
  hashing_algorithm: sha256
  # The user and the virtual host created at the first start of a new data directory or
  # cluster. RABBITMQ_DEFAULT_USER, RABBITMQ_DEFAULT_PASS and RABBITMQ_DEFAULT_VHOST override
  # them; with the suffix _FILE, each names a file that holds the value. Scope: fixed at creation.
  default_user: guest
  default_password: guest
  default_vhost: /
  # Tags of that user. Scope: fixed at creation.
  default_user_tags: [administrator]
  # That user's permissions on the virtual host, as regular expressions. Empty permits nothing.
  # Scope: fixed at creation.
  default_configure_permission: .*
  default_write_permission: .*
  default_read_permission: .*

# Each node caches the answers of the back ends http and ldap.
auth_cache:
  # How long an answer is reused, or off. A changed password or permission can take this long to
  # apply. Scope: local.
  ttl: 15s
  # Cache refusals too. Failures of a back end are never cached. Scope: local.
  refusals: false
  # Logins, and permission checks, that are kept per back end, 1 to 1000000. The oldest are dropped.
  # Scope: local.
  max_entries: 10000

# The back end http, which asks a web service with RabbitMQ's protocol.
auth_http:
  # The URLs for logins, for access to a virtual host, and for permissions on queues and exchanges.
  # With http+internal, only the first is needed. Scope: local.
  user_url: null
  vhost_url: null
  resource_url: null
  # The URL for the routing keys of topic exchanges. Without it, every key is allowed. Scope: local.
  topic_url: null
  # post sends a form. get puts the parameters, with the password, in the URL; it is the default if
  # a rabbitmq.conf names the URLs. Scope: local.
  method: post
  # Time for one request. Keep it below limits.handshake_timeout. Scope: local.
  timeout: 5s
  # PEM file of the certificates that verify an https service. Default: those of the system.
  # Scope: local.
  authorities: null
  # PEM files of a client certificate and its key, and the password of an encrypted key.
  # Scope: local.
  certificate: null
  private_key: null
  key_password: null

# The back end ldap, which checks a password by binding as the user.
auth_ldap:
  # Replicas of one directory, as ldaps://HOST[:PORT] or ldap://HOST[:PORT]. If one fails or is
  # slow, the next is tried. Scope: local.
  servers: []
  # Upgrade ldap:// connections to TLS. With false, passwords are sent unencrypted. Scope: local.
  starttls: true
  # Time for one login. Keep it below limits.handshake_timeout. Scope: local.
  timeout: 5s
  # The name to bind with. For a name DOMAIN\USER, it can also use ${ad_domain} and ${ad_user}.
  # Scope: local.
  #   user_dn_pattern: uid=${username},ou=people,dc=example,dc=com
  user_dn_pattern: ${username}
  # Find the user's DN by searching below lookup_base for the entry whose attribute equals the
  # filled user_dn_pattern. With bind_dn this happens before the user's bind, otherwise after it.
  # Scope: local.
  lookup_attribute: null
  lookup_base: null
  # The account that searches for users and groups. Default: the user who logs in. Scope: local.
  bind_dn: null
  bind_password: null
  # The filter that a group's entry matches if the user is a member. Scope: local.
  member_filter: (|(member=${user_dn})(uniqueMember=${user_dn})(memberUid=${username}))
  # The tags and permissions of each group's members. A user has those of all its groups. The
  # patterns are regular expressions; an omitted one permits nothing. Scope: shared.
  #   groups: [{dn: "cn=ops,dc=example,dc=com", tags: [monitoring], vhosts: ["*"], read: ".*"}]
  groups: []
  # PEM file of the certificates that verify the servers. Default: those of the system.
  # Scope: local.
  authorities: null
  # PEM files of a client certificate and its key, and the password of an encrypted key.
  # Scope: local.
  certificate: null
  private_key: null
  key_password: null

# The back end oauth2: a JSON Web Token is the password, and its scopes are the permissions. It
# needs resource_server_id, and one of issuer, jwks_uri and signing_keys.
auth_oauth2:
  # The audience (aud) that tokens must name. Scope: shared.
  resource_server_id: null
  # Whether tokens must name that audience, and whether they must expire (exp). Scope: shared.
  verify_aud: true
  require_exp: true
  # Only scopes with this prefix count. Default: resource_server_id and a dot. It may be empty.
  # Scope: shared.
  scope_prefix: null
  # Claims besides scope that hold scopes or roles, as paths such as realm_access.roles.
  # Scope: shared.
  additional_scopes_keys: []
  # Roles or scopes that stand for other scopes, which are written with their prefix. Scope: shared.
  #   scope_aliases: {operator: 'sluicemq.tag:monitoring sluicemq.read:*/*'}
  scope_aliases: {}
  # Claims to take the user name from, before sub and client_id. Scope: shared.
  preferred_username_claims: []
  # The provider's https URL. Tokens must name it as their issuer (iss), and its keys and endpoints
  # are discovered below it. Scope: shared.
  issuer: null
  # Further issuers that tokens may name. With neither this key nor issuer, any is accepted.
  # Scope: shared.
  accepted_issuers: []
  # The path of the discovery document below issuer, and query parameters for it. Scope: local.
  discovery_endpoint_path: .well-known/openid-configuration
  discovery_endpoint_params: {}
  # URLs to use instead of the discovered ones. Only the web UI needs the last three. Scope: local.
  jwks_uri: null
  authorization_endpoint: null
  token_endpoint: null
  end_session_endpoint: null
  # PEM file of the CA certificates that verify the provider. Default: those of the system.
  # Scope: local.
  authorities: null
  # Keys that are not fetched, by key id (kid). Each file holds a public key or a certificate in
  # PEM, or a JSON Web Key. Relative to the configuration file's directory. Scope: local.
  #   signing_keys: {key-1: key-1.pem}
  signing_keys: {}
  # The key id for tokens without one. It is not needed if there is only one key. Scope: local.
  default_key: null
  # The signature algorithms to accept, such as RS256. Empty accepts all that fit the key.
  # Scope: local.
  algorithms: []
  # Further audiences, by id. An entry names its provider, and may replace verify_aud,
  # require_exp, scope_prefix, additional_scopes_keys, scope_aliases and preferred_username_claims.
  # Scope: shared.
  #   resource_servers: {staging: {provider: test-idp, scope_prefix: mq.}}
  resource_servers: {}
  # Further providers, by name. An entry has the keys from issuer to algorithms. Scope: local.
  #   providers: {test-idp: {issuer: 'https://login.test.example.com'}}
  providers: {}
  # The provider of resource servers that name none. Default: the one that this section describes.
  # Scope: local.
  default_provider: null
  # Time for a provider to answer. Scope: local.
  timeout: 5s
  # How often a provider's keys are fetched. A key that it withdraws is accepted until then.
  # Scope: local.
  key_refresh_interval: 1m
  # A token with an unknown key causes a fetch. If that fails or does not bring the key, the next
  # one waits this long. Scope: local.
  key_fetch_interval: 5s

# Login to the web UI at a provider of auth_oauth2.
management_oauth2:
  # Show a login button for each resource server that has a client_id. Scope: local.
  enabled: false
  # Then leave out the form for a user name and a password. Scope: local.
  hide_login_form: true
  # Refuse user names and passwords over HTTP, including for metrics_need_login, so that only bearer
  # tokens and the operator key work. This applies even if enabled is false. Scope: local.
  disable_basic_auth: false
  # The provider's name on the button. Scope: local.
  label: null
  # The client that is registered at the provider for the web UI. A public client has no secret.
  # Scope: local.
  client_id: null
  client_secret: null
  # The scopes to request, separated by spaces. Scope: local.
  scopes: openid profile
  # Where the login's endpoints are discovered, if not below the issuer: another base URL, or the
  # URL of the discovery document itself. Scope: local.
  provider_url: null
  metadata_url: null
  # Further parameters for the provider's login page and for its token endpoint. Scope: local.
  #   authorization_endpoint_params: {audience: sluicemq}
  authorization_endpoint_params: {}
  token_endpoint_params: {}
  # Other values for single resource servers, by id: disabled, and the keys from label to
  # token_endpoint_params except the secret. Scope: local.
  #   resource_servers: {staging: {label: Staging, client_id: mq-staging}}
  resource_servers: {}
  # Their client secrets, by id. An entry with its own client_id does not use client_secret.
  # Scope: local.
  client_secrets: {}

definitions:
  # Definitions to import at start, before clients connect: a file (RabbitMQ's JSON, or the same
  # as YAML) or a directory (*.json and *.yaml, in name order). The import adds and updates; it
  # never deletes. Relative to the configuration file's directory. Scope: local.
  path: null
  # Skip a file that was already imported and has not changed, so that later changes made in
  # other ways are kept. If a rabbitmq.conf names the file, the default is false, as in RabbitMQ.
  # Scope: local.
  skip_if_unchanged: true

policies:
  # A policy file (plus NAME.d beside it) or a directory of *.yaml and *.yml files, relative to the
  # configuration file's directory. Default: policies.yaml or policies.d there, if present.
  # Changes are detected automatically, and each set is applied completely or not at all. All
  # cluster nodes need the same files; a node without any leaves the others' policies in place.
  # Scope: local.
  path: null
  # What a node does when it starts with policy files that have an error. If true, it keeps what the
  # last valid files have set, and reports the error. If false, or if no files were ever applied,
  # it exits with code 78. Scope: local.
  start_with_last_good: true

shovels:
  # A YAML file that declares shovels, relative to the configuration file's directory. Default:
  # shovels.yaml there, if present. Changes are detected automatically and applied completely or
  # not at all. All cluster nodes need the same file and the secrets that it names. Scope: local.
  path: null

federation:
  # A YAML file that declares federation upstreams, relative to the configuration file's directory.
  # Default: federation.yaml there, if present. It is applied like the file of shovels.
  # Scope: local.
  path: null

policymaker_links:
  # The addresses and networks that a shovel or an upstream may connect to, unless an administrator
  # or a file has defined it. A host name is checked by the addresses that it resolves to. With [],
  # such links can use only URIs without a host. Scope: shared.
  allowed_addresses: [0.0.0.0/0, "::/0"]
  # The directory that must hold the cacertfile, certfile and keyfile of such links, relative to the
  # configuration file's directory. Their URIs name the files by absolute path. Default: any file
  # that the broker can read. Scope: local.
  tls_directory: null

storage:
  # Size of one journal (write-ahead log) file, 1MiB to 1GiB. Full files are emptied and reused.
  # Scope: local.
  journal_file_size: 64MiB
  # Total size of the journal, at least twice journal_file_size. A larger journal lets more
  # messages pass without being copied, but makes a start slower. It is exceeded for votes
  # and definitions, and for the acks that free a full disk. Scope: local.
  journal_cap: 256MiB
  # Size of the files for messages that outlive the journal, 64KiB to 1GiB. Space is freed in
  # whole segments: smaller ones free it sooner, larger ones read faster. Scope: local.
  segment_size: 16MiB
  # Size of this node's persistent messages at which publishers are blocked, those of the largest
  # queues first: a size, or off. Only messages that are still in a queue count, not the files.
  # Scope: local.
  store_limit: off
  # The same for transient messages that were moved out of memory, and for messages of blocked
  # publishers that wait on disk. At this limit, transient messages stay in memory. Scope: local.
  temp_limit: off
  # Time between the starts of two scrubs, which read all stored data to find and repair damage:
  # at least 1s, or off. Scope: local.
  scrub_interval: 1d
  # The most that a scrub reads in a second, at least 100kB. Scope: local.
  scrub_rate: 2MB

memory:
  # Publishers are blocked while the broker uses more memory than this: a fraction from 0 to 1 of
  # the machine's memory (or of the container's limit), or a size such as 2GiB. Consumers
  # continue, so that their acks can free memory. 0 blocks all publishers. Scope: local.
  high_watermark: 0.6
  # Percentage of high_watermark for messages that wait, in queues or with blocked publishers.
  # The rest is for unacknowledged deliveries. When it is used up, the publishers of the queues
  # that use most of it are blocked. 0 or 100 makes one shared pool. Scope: local.
  producer_percent: 60

disk:
  # Publishers are blocked while the data directory's file system has less free space than this
  # plus 64 MiB, which is reserved for acks. Consumers continue. Scope: local.
  free_limit: 50MB
  # The same limit as a multiple of the machine's memory (or of the container's limit), 0 to 1000.
  # If it is set, the larger of the two limits applies. Scope: local.
  free_limit_relative: null

# Publishers to a queue that is over its capacity are blocked, channel by channel: their confirms
# are withheld while consumers continue. A policy or a queue argument sets the capacity.
# channel_flow, blocked_notice, clients, users and vhosts are reloaded and apply to new
# connections. The other keys need a restart.
flow:
  # Longest time that a message waits for a full queue. It is then nacked. Without confirms, it
  # goes to sluicemq.dead-letters, and its channel is closed with 406 unless its connection has
  # unacknowledged deliveries. This keeps two full queues from waiting for each other forever. A
  # queue's hold-timeout overrides it. Scope: local.
  hold_timeout: 2m
  # Interval between log lines about a blocked channel. Scope: local.
  hold_notify_period: 5s
  # Time that a client has to stop publishing after channel.flow. A client that publishes later
  # is not sent channel.flow again. Scope: local.
  grace: 5s
  # Size of one blocked channel's messages that wait in memory. Beyond it, reading from a
  # publish-only connection is throttled, and further messages wait on disk. Scope: local.
  park_memory: 4MiB
  # Size of one blocked channel's messages that wait on disk. Beyond it, the connection's next
  # publish is not read. With confirms and no alarm, it is nacked instead. Scope: local.
  park_disk: 64MiB
  # park_memory for all channels together. The excess goes to disk. Scope: local.
  park_memory_total: 128MiB
  # park_disk for all channels together, with the same effect beyond it. Scope: local.
  park_disk_total: 1GiB
  # Which clients are asked to pause with channel.flow: auto (those known to obey it, or with the
  # capability channel_flow_aware), always or never. Most libraries do not obey it, and some lose
  # their connection when they receive it. Scope: local.
  channel_flow: auto
  # Which clients receive connection.blocked, among those that announce the capability: auto (all
  # except lapin while it consumes, because it would stop sending acks), always or never.
  # Scope: local.
  blocked_notice: auto
  # Adds to or overrides the built-in table of client libraries that auto uses. An entry sets
  # obeys_flow (the library stops publishing on channel.flow), stops_acks_when_blocked (it stops
  # sending acks on connection.blocked), or both. product must equal what the client announces;
  # platform, if set, must be a prefix of it. For each property, the first matching entry that
  # sets it applies. A client's own channel_flow_aware capability overrides this list. Scope: local.
  #   clients: [{product: RabbitMQ, platform: Java, obeys_flow: false}]
  clients: []
  # channel_flow and blocked_notice for the connections of specific users. Scope: local.
  #   users: {batch: {channel_flow: never, blocked_notice: always}}
  users: {}
  # channel_flow for the connections to specific virtual hosts. A user's setting overrides it.
  # Scope: local.
  #   vhosts: {telemetry: {channel_flow: never}}
  vhosts: {}

# Limits for clients.
limits:
  # Largest frame offered to clients, 8KiB to 16MiB. Larger bodies are split into several frames.
  # Scope: local.
  frame_max: 128KiB
  # Open channels per connection, 1 to 65535. Scope: local.
  channel_max: 2047
  # Heartbeat period that is proposed to clients, in whole seconds up to 65535s, or off.
  # A connection that is silent for two periods is closed. Scope: local.
  heartbeat: 1m
  # Largest message body, up to 512MiB. A larger one closes the publisher's channel. Scope: shared.
  max_message_size: 16MiB
  # Connections to this node, 1 to 1000000. Further ones are closed as soon as they are accepted.
  # Each needs a file descriptor. If the open files limit (ulimit -n), less a reserve, allows
  # fewer, that number applies and a warning is logged. Scope: local.
  max_connections: 65536
  # Time that a client has to log in. A longer one lets unauthenticated clients hold more sockets.
  # Scope: local.
  handshake_timeout: 10s
  # The prefetch of a new consumer whose channel has not sent basic.qos: 1 to 65535, or unlimited.
  # The policy key default-prefetch overrides it. Scope: shared.
  default_prefetch: unlimited
  # The most unacknowledged deliveries of one consumer of a classic or quorum queue, whatever its
  # prefetch: 1 to 65535, or unlimited. The policy key max-prefetch overrides it. Scope: shared.
  max_prefetch: unlimited
  # Queues, exchanges and virtual hosts in the whole cluster: a number or unlimited. Scope: shared.
  max_queues: unlimited
  max_exchanges: unlimited
  max_vhosts: unlimited
  # Limits for virtual hosts that have none of their own. The first entry whose pattern matches
  # the name applies. They are stored as the virtual host's limits within a second of its creation,
  # and again if they are cleared; set a limit to -1 to lift it. Scope: shared.
  #   vhost_defaults: [{pattern: ^tenant-, max_connections: 100, max_queues: 500, max_disk: 10GiB}]
  vhost_defaults: []

# Defaults for quorum queues, used where no policy or queue argument sets a value.
quorum:
  # How long a consumer can leave a delivery unacknowledged, or off. Without it, a consumer that
  # hangs keeps its messages from other consumers and from being deleted. Scope: shared.
  consumer_timeout: 30m
  # What happens after consumer_timeout. close: the channel is closed with 406 and all its
  # deliveries are requeued. cancel: the consumer is cancelled, as in RabbitMQ 4.3; a client that
  # does not support this gets close. return: only the late delivery is requeued, and its late
  # ack is ignored. Scope: shared.
  consumer_timeout_action: close
  # Whether consumer-timeout in a policy or in a virtual host's defaults also applies to classic
  # queues. With false they never time out, as in RabbitMQ 4.3. Scope: shared.
  consumer_timeout_in_classic_queues: true
  # Whether delayed-retry-type in a policy or in a virtual host's defaults also applies to classic
  # queues. With false they ignore it, as in RabbitMQ 4.3. Scope: shared.
  delayed_retry_in_classic_queues: true
  # How often a message can be requeued: a number or unlimited. After that it is dead-lettered,
  # so that it cannot crash consumers forever. Scope: shared.
  delivery_limit: 20
  # What counts towards a delivery limit. returns: every nack, reject, recover, lost connection and
  # timeout. failures: only rejects and lost connections, as in RabbitMQ 4.3. null: like returns,
  # but nacks and recovers count only towards a limit that you have set. Scope: shared.
  delivery_limit_counts: null
  # What happens to a message that exceeded its delivery limit and is then dead-lettered back to
  # the same queue, as in a retry loop. keep: it is enqueued again. drop: it is dropped as a
  # dead-letter cycle, as in RabbitMQ. Scope: shared.
  delivery_limit_cycles: keep
  # Whether an endless loop of requeues is slowed, and the messages that a crash takes beyond their
  # delivery limit are tried one at a time. With false, neither happens, as in RabbitMQ.
  # Scope: shared.
  isolate_poison_messages: true
  # The guarantee for dead letters. at-most-once: one that no target takes is not published again.
  # at-least-once: kept by the source queue until every target has confirmed them. Scope: shared.
  dead_letter_strategy: at-most-once
  # Whether messages that would otherwise be lost go to the queue sluicemq.dead-letters of their
  # virtual host, such as those that exceed delivery_limit without a dead-letter exchange, and dead
  # letters that reach no queue. With false they are dropped, as in RabbitMQ. Scope: shared.
  default_dead_letter_queue: true
  # The size at which one such queue is full, or off. Dead letters then wait in their queues. Those
  # that no route took give way beyond half of it. Scope: shared.
  default_dead_letter_queue_max_size: off
  # How long such a queue keeps a message, or off. Scope: shared.
  default_dead_letter_queue_max_age: off
  # The size of these queues together. With null, a tenth of the node's data and free disk space.
  # Scope: shared.
  default_dead_letter_queue_max_total_size: null
  # Which requeued messages wait before they are delivered again: disabled, all, failed (reject,
  # lost connection) or returned (all others). Scope: shared.
  delayed_retry_type: disabled
  # Delay after the first requeue. At least 1ms. Scope: shared.
  delayed_retry_min: 1s
  # Longest delay. At least 1ms. Scope: shared.
  delayed_retry_max: 1m
  # Factor by which the delay grows with each requeue, 1 to 1000: with 2, the delays are 1, 2, 4,
  # 8 times the minimum. With null they grow linearly, as in RabbitMQ: 1, 2, 3, 4 times.
  # Scope: shared.
  delayed_retry_multiplier: null
  # Each delay is shortened by up to this percentage, 0 to 100, so that messages that failed
  # together are not retried together. Scope: shared.
  delayed_retry_jitter: 0
  # Whether messages expire anywhere in the queue. With false they expire only at the head, as in
  # RabbitMQ, which needs no extra memory. Scope: shared.
  expire_anywhere: false
  # A message that one consumer requeues more often than this within a minute is reported as a
  # poison loop, also in classic queues. A number, or unlimited for no reports. Scope: shared.
  poison_loop_returns: 10
  # Whether an existing quorum queue can be redeclared with x-queue-type classic, for applications
  # that cannot be changed. Scope: shared.
  relaxed_redeclaration: false
  # Number of replica groups that a cluster spreads its quorum queues over, 1 to 256. A standalone
  # node uses only the first. A queue stays in its group, so the number can be raised but not
  # lowered. A cluster uses the new groups once every node has been restarted with them, and a node
  # with fewer than its cluster uses does not start. With five or more, a cluster reserves the last
  # two for queues with a different x-quorum-initial-group-size. Scope: shared.
  groups: 8

# Nodes that share quorum queues, users, policies and topology. Without `nodes` the broker is
# standalone.
cluster:
  # This node's number in `nodes`. Cluster nodes are named rabbit-NUMBER@HOST; node.name is ignored.
  # Scope: fixed at creation.
  node: 0
  # The initial nodes, including this one, as NUMBER@HOST:PORT of their listeners.cluster. Use the
  # same list on all of them. A DNS name that resolves to all nodes also works, and finds a node
  # again after it has moved. A node that joins later, with an empty data directory, lists itself
  # and at least one existing node. Scope: local.
  #   nodes: [1@10.0.0.1:25672, 2@10.0.0.2:25672, 3@10.0.0.3:25672]
  #   nodes: [1-3@sluicemq.internal:25672]
  nodes: []
  # Shared secret that authenticates the nodes. Required when `nodes` is set; never logged.
  # Scope: shared.
  secret: ''
  # File that holds the secret, instead of `secret`: at most 16KiB, and a final line break is
  # ignored. Relative to the configuration file's directory. Scope: local.
  secret_file: null
  # A second secret with which nodes may link, so that `secret` can be changed node by node.
  # Scope: local.
  previous_secret: ''
  # File that holds the second secret, instead of `previous_secret`. Scope: local.
  previous_secret_file: null
  # Whether nodes also need certificates to link; the same on all nodes. Links are encrypted either
  # way. Both ends present tls.certificate, which must be valid for the host in `nodes` and signed
  # by one of tls.client_authorities. Scope: shared.
  tls: false
  # Members of each replica group, 1 to 9, and never more than there are nodes. Three survive the
  # loss of one node, five the loss of two. Other nodes reach the queues over the cluster links.
  # Scope: shared.
  group_size: 3
  # The name in node.tags whose value is the zone of a node without node.zone. Default: the
  # member-placement-tag that most quorum queues have. Scope: shared.
  placement_tag: ''
  # How long a node may be silent, 3s to 1h, before the others requeue its clients' deliveries and
  # delete its exclusive and transient queues. Leaders are elected sooner, and a node that has
  # stopped is given up at once. Scope: shared.
  node_timeout: 30s
  # Number of nodes that the cluster should have, or 0 for any. A node that finds fewer, such as a
  # standalone one, fails the health check reached-target-cluster-size. It does not look for
  # peers because of this key. Scope: local.
  target_size: 0
  # File with the nodes that the cluster should have, as NUMBER@HOST:PORT with commas between them,
  # up to 64KiB. Set it on every node. When the files change, the cluster resizes itself. Relative to
  # the configuration file's directory. Scope: local.
  target_nodes_file: null

log:
  # Lowest level that is logged: error, warn, info, debug or trace. Levels for single components
  # follow after commas: info,storage=debug. The Raft library logs only when it is named:
  # info,openraft=info Scope: local.
  level: info
  # Format of the log on standard error: text, json, or auto (text, coloured on a terminal).
  # Scope: local.
  format: auto

# The audit trail: who changed, purged or closed what, and failed logins. `sluicectl audit` shows
# the recent records without any setting.
audit:
  # File that the node appends its records to, one JSON object per line. Relative to the
  # configuration file's directory. Default: no file. Scope: local.
  file: null
  # Size at which the file is renamed to FILE.1 and a new one is begun, from 1MiB. Scope: local.
  file_size: 64MiB
  # Number of renamed files that are kept, 1 to 1000. Scope: local.
  files_kept: 5
  # Whether the events of all virtual hosts are published to the exchange amq.rabbitmq.event.
  # Scope: shared.
  event_exchange: true
  # Whether every user with read permission may bind to that exchange, as in RabbitMQ. Otherwise the
  # user also needs the tag monitoring or administrator. Scope: shared.
  event_exchange_for_all_users: false
  # The virtual host of that exchange; the same on all nodes. Default: auth.default_vhost.
  # Scope: shared.
  event_vhost: null

shutdown:
  # Longest time for a graceful stop on TERM or INT, which closes connections and flushes data.
  # The process then exits anyway; confirmed messages are not lost. Scope: local.
  drain_timeout: 30s

compatibility:
  # Whether the broker behaves as RabbitMQ 4.3 where an application can notice a difference. With
  # true, these keys of `quorum` get other defaults: consumer_timeout_action cancel,
  # consumer_timeout_in_classic_queues false, delayed_retry_in_classic_queues false,
  # delivery_limit_counts failures, delivery_limit_cycles drop and isolate_poison_messages false. A
  # key that any source sets keeps that value, so leave those six out of a copy of this file.
  # Scope: shared.
  rabbitmq: false
