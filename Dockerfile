# An unprivileged image with `ringlog`, `ringlog-monitor` and `bench`:
#
#     docker build -t ringlog .
#     docker run --security-opt seccomp=tuning/seccomp.json \
#         --ulimit memlock=-1 --ulimit nofile=1000000 -v ringlog:/var/lib/ringlog -p 9092:9092 \
#         -e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://HOST:9092 ringlog
#
# docs/containers.md explains these options.

FROM rust:1.95.0-slim-bookworm AS build
# The base image has a C compiler. glommio's build also needs git, and jemalloc's needs make.
RUN apt-get update \
    && apt-get install -y --no-install-recommends git make \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
# rust-toolchain.toml is not copied, because it would install rustfmt and clippy.
ENV RUSTUP_TOOLCHAIN=1.95.0
COPY Cargo.toml Cargo.lock build.rs ./
COPY .cargo .cargo
COPY src src
COPY bench bench
COPY monitor monitor
COPY workspace-hack workspace-hack
RUN cargo build --profile dist --locked --workspace --bins

FROM debian:bookworm-slim
# The monitor verifies the certificates of webhooks and mail servers.
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
RUN groupadd --gid 10001 ringlog \
    && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /var/lib/ringlog \
        --shell /usr/sbin/nologin ringlog \
    && install -d -o ringlog -g ringlog -m 0750 /var/lib/ringlog \
    && install -d /etc/ringlog \
    && printf '%s\n' log.dirs=/var/lib/ringlog listeners=PLAINTEXT://:9092 \
        >/etc/ringlog/server.properties
COPY --from=build /src/target/dist/ringlog /src/target/dist/ringlog-monitor \
    /src/target/dist/bench /usr/local/bin/
USER 10001:10001
# Logs need a real disk: the container's own layer is slow and is deleted with it.
VOLUME /var/lib/ringlog
# The monitor's default database is a file in the working directory.
WORKDIR /var/lib/ringlog
EXPOSE 9092 8048
# A clean shutdown finishes pending requests and flushes the logs. Allow it 60 s: docker stop -t 60.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/ringlog"]
# KAFKA_* environment variables override the file.
CMD ["start", "--env", "-c", "/etc/ringlog/server.properties"]
