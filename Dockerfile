# An unprivileged image with `ringlog`, `ringlog-monitor` and `bench`, which replaces apache/kafka:
#
#     docker build -t ringlog .
#     docker run -p 9092:9092 ringlog
#
# docs/containers.md has the options for production.

FROM rust:1.100.1-slim-bookworm AS build
# The base image has a C compiler. glommio's build also needs git, and jemalloc's needs make.
RUN apt-get update \
    && apt-get install -y --no-install-recommends git make \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
# rust-toolchain.toml is not copied, because it would install rustfmt and clippy.
ENV RUSTUP_TOOLCHAIN=1.100.1
COPY Cargo.toml Cargo.lock build.rs ./
COPY .cargo .cargo
COPY src src
COPY bench bench
COPY monitor monitor
COPY workspace-hack workspace-hack
COPY packaging/pgo packaging/pgo
RUN packaging/pgo/with profile cargo build --profile dist --locked --workspace --bins

FROM debian:bookworm-slim
# The monitor verifies the certificates of webhooks and mail servers. Health checks use nc.
# The Kerberos library is loaded only for GSSAPI.
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates libgssapi-krb5-2 netcat-openbsd \
    && rm -rf /var/lib/apt/lists/*
COPY packaging/image /usr/lib/ringlog
RUN bash /usr/lib/ringlog/install
COPY --from=build /src/target/dist/ringlog /src/target/dist/ringlog-monitor \
    /src/target/dist/bench /usr/local/bin/
USER 10001:10001
# Logs need a real disk: the container's own layer is slow and is deleted with it.
VOLUME /var/lib/ringlog /var/lib/kafka/data
# As in Kafka's image. Ringlog's own programs change from there to /var/lib/ringlog.
WORKDIR /
EXPOSE 9092 8048
# A clean shutdown finishes pending requests and flushes the logs. Allow it 60 s: docker stop -t 60.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/lib/ringlog/entrypoint"]
CMD ["/etc/kafka/docker/run"]
