# The SluiceMQ image: the broker and sluicectl on Debian, with the user, directories and commands of
# RabbitMQ's image. Build it from the root of the repository:
#
#   docker build -f docker/Dockerfile -t sluicemq .
#
# RUST_IMAGE  The image that compiles the programs. Its glibc must not be newer than BASE_IMAGE's.
# BASE_IMAGE  The image that they run on. It is Debian, or derived from it.
# BINARIES    The stage or image that provides /out/sluicemq, /out/sluicectl and /out/licences.
#             Name an image of your own to use prebuilt programs and skip the `build` stage.
# SLUICEMQ_COMMIT
#             The commit that the programs report. The context has no .git to take it from.
ARG RUST_IMAGE=rust:1.100-slim-bookworm
ARG BASE_IMAGE=debian:trixie-slim
ARG BINARIES=build

# Replaces the sources with stubs. The result changes only when a manifest or the list of targets
# does, so the compiled dependencies stay cached when the code changes.
FROM ${RUST_IMAGE} AS manifests
COPY . /src
RUN sh /src/docker/stub-sources /src

FROM ${RUST_IMAGE} AS build
WORKDIR /src
# Folding identical functions and packing the relocations makes the programs smaller. That needs
# LLD and glibc 2.36, so the options are used only if a program that is linked with them runs.
RUN options=-Clink-arg=-Wl,--icf=all,-z,pack-relative-relocs \
 && if echo 'fn main() {}' | rustc "$options" -o /linked - 2>/dev/null && /linked; then \
      mkdir -p /.cargo \
      && printf '[target."cfg(unix)"]\nrustflags = ["%s"]\n' "$options" >>/.cargo/config.toml; \
    fi
COPY --from=manifests /src /src
RUN cargo build --release --locked --package sluicemq --package sluicectl
COPY . .
# Declared here, so that a new commit does not invalidate the compiled dependencies.
ARG SLUICEMQ_COMMIT=
# Cargo compares modification times, and the real sources may be older than the compiled stubs.
RUN find crates -name '*.rs' -exec touch {} + \
 && cargo build --release --locked --package sluicemq --package sluicectl \
 && mkdir -p /out/licences \
 && cp target/release/sluicemq target/release/sluicectl /out/ \
 && strip /out/sluicemq /out/sluicectl \
 && sh config/packaging/notices >/out/licences/THIRD-PARTY-NOTICES \
 && cp LICENSE /out/licences/

# The default is repeated because buildah 1.28 ignores ARG defaults when it looks for unused
# stages, and would skip `build`.
FROM ${BINARIES:-build} AS binaries

FROM ${BASE_IMAGE} AS final
# Spring Boot's Compose support recognises a broker by the last label.
LABEL org.opencontainers.image.title="SluiceMQ" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.description="AMQP 0-9-1 broker with quorum-style queues" \
      org.springframework.boot.service-connection="rabbitmq"
# Shovels, federation and login back ends verify public servers with the CA certificates. Health checks
# and scripts that were written for RabbitMQ call the others.
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends \
      ca-certificates curl gosu procps \
 && rm -rf /var/lib/apt/lists/* /var/cache/debconf/*-old /var/lib/dpkg/*-old
# The directories are open to all, because a new volume takes their mode and any user id may use it.
RUN groupadd --gid 10001 rabbitmq \
 && useradd --uid 10001 --gid rabbitmq --home-dir /var/lib/rabbitmq --no-log-init rabbitmq \
 && install -d -o rabbitmq -g rabbitmq -m 1777 \
      /var/lib/sluicemq /var/lib/rabbitmq /var/lib/rabbitmq/mnesia /var/log/rabbitmq \
      /etc/rabbitmq /etc/rabbitmq/conf.d /bitnami /bitnami/rabbitmq /bitnami/rabbitmq/mnesia
COPY --from=binaries /out/licences /usr/share/doc/sluicemq
COPY --from=binaries /out/sluicemq /usr/lib/sluicemq/
COPY --from=binaries /out/sluicectl /usr/bin/
COPY docker/broker.yaml /etc/sluicemq/broker.yaml
COPY config/schemas /usr/share/sluicemq/schemas
COPY docker/step-down /usr/bin/sluicemq
COPY docker/rabbitmq-server /usr/bin/rabbitmq-server
COPY docker/entrypoint /usr/bin/docker-entrypoint.sh
# Running both programs fails the build if a shared library is missing or a stub was copied.
# The links are the paths in RabbitMQ's images. su-exec is the gosu of its Alpine variant.
RUN /usr/lib/sluicemq/sluicemq --version | grep sluicemq \
 && sluicectl --version | grep sluicectl \
 && chmod 755 /usr/bin/sluicemq /usr/bin/rabbitmq-server /usr/bin/docker-entrypoint.sh \
 && for name in rabbitmqctl rabbitmq-diagnostics rabbitmq-plugins rabbitmq-queues rabbitmq-upgrade rabbitmqadmin; do \
      ln -s sluicectl "/usr/bin/$name" || exit; \
    done \
 && mkdir -p /opt/rabbitmq/sbin \
 && ln -s /usr/bin/rabbitmq* /opt/rabbitmq/sbin/ \
 && ln -s /usr/bin/docker-entrypoint.sh /usr/bin/rabbitmqadmin /usr/local/bin/ \
 && ln -s /usr/sbin/gosu /usr/local/bin/su-exec
# The drain timeout is shorter than the 10 s that engines wait by default between TERM and KILL.
ENV SLUICEMQ__NODE__DATA_DIR=/var/lib/sluicemq \
    SLUICEMQ__SHUTDOWN__DRAIN_TIMEOUT=8s
# /var/lib/rabbitmq and /bitnami are not declared: the start script uses them only if they are mounted.
VOLUME /var/lib/sluicemq
# AMQP, AMQP over TLS, HTTP API, HTTP API over TLS, metrics and health, links between nodes.
EXPOSE 5672 5671 15672 15671 15692 25672
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=20s --start-interval=250ms --retries=3 \
  CMD ["/usr/bin/sluicectl", "health", "ready"]
# The container starts as root. docker/step-down prepares the data directory and changes the user.
ENTRYPOINT ["/usr/bin/docker-entrypoint.sh"]
CMD ["rabbitmq-server"]
