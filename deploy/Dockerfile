# In the root of the repository: docker build -f deploy/Dockerfile -t larder --build-arg SOURCE_COMMIT=$(git rev-parse HEAD) .
FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
# For `larder --version`.
ARG SOURCE_COMMIT
RUN cargo build --locked --profile dist --bin larder

FROM debian:bookworm-slim
# Health checks that were written for Redis call redis-cli.
# Debian removes old versions, so pinned ones would break the build.
# hadolint ignore=DL3008
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates curl redis-tools && \
    rm -rf /var/lib/apt/lists/*
RUN install -d -o 10001 -g 10001 /data
COPY deploy/entrypoint /usr/local/bin/entrypoint
RUN ln -s entrypoint /usr/local/bin/redis-server && ln -s entrypoint /usr/local/bin/valkey-server
COPY --from=build /source/target/dist/larder /usr/local/bin/larder
# Not root: Kubernetes with runAsNonRoot, and Compose without capabilities, could not start the image.
USER 10001:10001
WORKDIR /data
VOLUME ["/data"]
# /dev/shm is writable even in a read-only container.
ENV LARDER_DEFAULT_METRICS=0.0.0.0:9121 LARDER_HEALTH_SOCKET=/dev/shm/larder-health
EXPOSE 6379 9121
HEALTHCHECK --interval=5s --timeout=8s --start-period=10m \
    CMD ["curl", "--silent", "--fail-with-body", "--unix-socket", "/dev/shm/larder-health", "http://localhost/healthz"]
ENTRYPOINT ["entrypoint"]
