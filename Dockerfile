# Two ways to the same image. `scripts/package` takes the second, with a static binary.
#
#   from the sources:  docker build -t quorate --build-arg QUORATE_COMMIT=$(git rev-parse --short=9 HEAD) .
#   from a binary:     docker build -t quorate --target prebuilt --build-arg BINARY=target/release/quorate .
#
# A binary that is not static must be built for this Debian.
FROM debian:trixie-slim AS runtime
# The public authorities, for imports and commands over TLS.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*
RUN useradd --system --uid 10001 --user-group --no-create-home --home-dir /data quorate \
    && install -d -o quorate -g quorate /data /keys
# By number: Kubernetes cannot tell whether a name is root (`runAsNonRoot`).
USER 10001
# A container that listens on loopback can be reached by nobody. So the node starts only with a password, or with
# QUORATE_OPEN_CLIENTS=on. Its peer port stays on loopback until it has a secret, a CA or QUORATE_OPEN_PEERS=on.
ENV QUORATE_DATA=/data \
    QUORATE_LISTEN=0.0.0.0:7001 \
    QUORATE_PEER=0.0.0.0:7101 \
    QUORATE_HTTP=0.0.0.0:7201
EXPOSE 7001 7101 7201
VOLUME /data
# Ready: it knows a leader for every slot. The image has no HTTP client, and bash is one that will do.
HEALTHCHECK --interval=2s --timeout=2s --start-period=30s --retries=5 \
    CMD ["bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/7201 && printf 'GET /readyz HTTP/1.0\\r\\n\\r\\n' >&3 && grep -q '^HTTP/1.[01] 200' <&3"]
ENTRYPOINT ["quorate"]
CMD ["serve"]

FROM runtime AS prebuilt
ARG BINARY=target/release/quorate
COPY ${BINARY} /usr/local/bin/quorate
# The pattern lets a build go on without the notices. Before you hand such an image to others, make them with scripts/notices.
COPY LICENSE-APACHE LICENSE-MIT THIRD-PARTY-NOTICE[S] /usr/share/doc/quorate/

FROM rust:1.100-trixie AS build
WORKDIR /src
COPY . .
# For `--version`: the repository is not copied.
ARG QUORATE_COMMIT
RUN cargo build --release --locked -p quorate && scripts/notices >THIRD-PARTY-NOTICES

FROM runtime
COPY --from=build /src/target/release/quorate /usr/local/bin/quorate
COPY --from=build /src/LICENSE-APACHE /src/LICENSE-MIT /src/THIRD-PARTY-NOTICES /usr/share/doc/quorate/
