# In the root of the repository: docker build -f deploy/Dockerfile -t larder .
FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --locked --profile dist --bin larder

FROM debian:bookworm-slim
# Debian removes old versions, so pinned ones would break the build.
# hadolint ignore=DL3008
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates curl && rm -rf /var/lib/apt/lists/*
RUN install -d -o 10001 -g 10001 /data
COPY --from=build /source/target/dist/larder /usr/local/bin/larder
USER 10001:10001
WORKDIR /data
VOLUME ["/data"]
ENV LARDER_METRICS=0.0.0.0:9121
EXPOSE 6379 16379 9121
HEALTHCHECK --interval=5s --timeout=8s --start-period=10m \
    CMD ["curl", "--silent", "--fail-with-body", "--noproxy", "*", "http://127.0.0.1:9121/healthz"]
ENTRYPOINT ["larder"]
CMD ["node", "0.0.0.0:6379", "--snapshot-dir", "/data"]
