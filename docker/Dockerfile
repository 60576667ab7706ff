# The SluiceMQ image: the broker and sluicectl on a small base. It runs under any user id and
# writes only to its data directory. Build it from the root of the repository:
#
#   docker build -f docker/Dockerfile -t sluicemq .
#
# RUST_IMAGE  The image that compiles the programs. Its glibc must not be newer than BASE_IMAGE's.
# BASE_IMAGE  The image that they run on. It needs glibc and a shell.
# BINARIES    The stage or image that provides /out/sluicemq, /out/sluicectl and /out/lib. Name an
#             image of your own to use prebuilt programs and skip the `build` stage.
# SLUICEMQ_COMMIT
#             The commit that the programs report. The context has no .git to take it from.
ARG RUST_IMAGE=rust:1.100-slim-bookworm
ARG BASE_IMAGE=busybox:1.37-glibc
ARG BINARIES=build

# Replaces the sources with stubs. The result changes only when a manifest or the list of targets
# does, so the compiled dependencies stay cached when the code changes.
FROM ${RUST_IMAGE} AS manifests
COPY . /src
RUN sh /src/docker/stub-sources /src

FROM ${RUST_IMAGE} AS build
WORKDIR /src
# Folding identical functions and packing the relocations keeps the x86-64 image below 60 MB. That needs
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
# libgcc_s is the only library that the programs need and the base image lacks. It has no CA
# certificates either, which shovels, federation and login back ends need to verify public servers.
RUN find crates -name '*.rs' -exec touch {} + \
 && cargo build --release --locked --package sluicemq --package sluicectl \
 && mkdir -p /out/lib/sluicemq-licences \
 && cp target/release/sluicemq target/release/sluicectl /out/ \
 && strip /out/sluicemq /out/sluicectl \
 && cp "$(gcc -print-file-name=libgcc_s.so.1)" /out/lib/ \
 && cp /etc/ssl/certs/ca-certificates.crt /out/lib/ \
 && sh config/packaging/notices >/out/lib/sluicemq-licences/THIRD-PARTY-NOTICES \
 && for package in libc6 libgcc-s1 ca-certificates; do \
      cp "/usr/share/doc/$package/copyright" "/out/lib/sluicemq-licences/$package" || exit; \
    done \
 && for licence in GPL-2 GPL-3 LGPL-2.1 MPL-2.0; do \
      cp "/usr/share/common-licenses/$licence" /out/lib/sluicemq-licences/ || exit; \
    done \
 && cp config/packaging/base-image-notice /out/lib/sluicemq-licences/BASE-IMAGE-NOTICE \
 && cp LICENSE /out/lib/sluicemq-licences/

# The default is repeated because buildah 1.28 ignores ARG defaults when it looks for unused
# stages, and would skip `build`.
FROM ${BINARIES:-build} AS binaries

FROM ${BASE_IMAGE} AS final
LABEL org.opencontainers.image.title="SluiceMQ" \
      org.opencontainers.image.licenses="Apache-2.0 AND GPL-2.0-only AND LGPL-2.1-or-later AND GPL-3.0-or-later WITH GCC-exception-3.1 AND MPL-2.0" \
      org.opencontainers.image.description="AMQP 0-9-1 broker with quorum-style queues"
COPY --from=binaries /out/lib/ /usr/lib/
COPY --from=binaries /out/sluicemq /out/sluicectl /usr/bin/
COPY docker/broker.yaml /etc/sluicemq/broker.yaml
COPY config/schemas /usr/share/sluicemq/schemas
COPY docker/rabbitmq-server /usr/bin/rabbitmq-server
COPY docker/entrypoint /usr/bin/docker-entrypoint.sh
# Running both programs fails the build if a shared library is missing or a stub was copied.
# The links let scripts and probes written for RabbitMQ's image call sluicectl unchanged.
# Many of those scripts name bash; BusyBox's shell runs the usual ones.
RUN sluicemq --version | grep sluicemq \
 && sluicectl --version | grep sluicectl \
 && for name in rabbitmqctl rabbitmq-diagnostics rabbitmq-plugins rabbitmq-queues rabbitmq-upgrade rabbitmqadmin; do \
      ln -s sluicectl "/usr/bin/$name"; \
    done \
 && chmod 755 /usr/bin/rabbitmq-server /usr/bin/docker-entrypoint.sh \
 && mkdir -p /var/lib/sluicemq /var/lib/rabbitmq /bitnami/rabbitmq/mnesia /etc/rabbitmq/conf.d /usr/local/bin \
 && chmod 1777 /var/lib/sluicemq /var/lib/rabbitmq /bitnami /bitnami/rabbitmq /bitnami/rabbitmq/mnesia \
      /etc/rabbitmq /etc/rabbitmq/conf.d \
 && ln -s /usr/bin/docker-entrypoint.sh /usr/local/bin/ \
 && if [ -e /usr/lib/ca-certificates.crt ] && [ ! -e /etc/ssl/certs/ca-certificates.crt ]; then \
      mkdir -p /etc/ssl/certs && ln -s /usr/lib/ca-certificates.crt /etc/ssl/certs/; \
    fi \
 && if [ -e /usr/lib/sluicemq-licences ]; then \
      mkdir -p /usr/share/doc && ln -s /usr/lib/sluicemq-licences /usr/share/doc/sluicemq; \
    fi \
 && if [ ! -e /bin/bash ]; then \
      printf '#!/bin/sh\nexec /bin/sh "$@"\n' >/bin/bash && chmod 755 /bin/bash; \
    fi
# The drain timeout is shorter than the 10 s that engines wait by default between TERM and KILL.
ENV SLUICEMQ__NODE__DATA_DIR=/var/lib/sluicemq \
    SLUICEMQ__SHUTDOWN__DRAIN_TIMEOUT=8s
WORKDIR /var/lib/sluicemq
# /var/lib/rabbitmq and /bitnami are not declared: the start script uses them only if they are mounted.
VOLUME /var/lib/sluicemq
# AMQP, AMQP over TLS, HTTP API, HTTP API over TLS, metrics and health, links between nodes.
EXPOSE 5672 5671 15672 15671 15692 25672
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=20s --retries=3 \
  CMD ["/usr/bin/sluicectl", "health", "ready"]
# With `--user 0`, docker/rabbitmq-server takes over a directory of any owner and then drops its
# privileges, as RabbitMQ's image does.
USER 10001:10001
ENTRYPOINT ["/usr/bin/docker-entrypoint.sh"]
