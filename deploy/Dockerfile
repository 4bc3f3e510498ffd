# docker build -t kvnode -f deploy/Dockerfile .
# docker run -v kvnode:/var/lib/kvnode -p 127.0.0.1:7400:7400 kvnode --listen 0.0.0.0:7400 --insecure-plaintext
FROM rust:1.95-slim-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --profile dist --locked \
    && strip target/dist/kvnode target/dist/kvadmin

FROM debian:bookworm-slim
# Certificates of public authorities: `kvadmin backup` needs them for object storage.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*
RUN useradd --system --uid 740 --user-group --home-dir /var/lib/kvnode --shell /usr/sbin/nologin kvnode \
    && install -d -m 0700 -o kvnode -g kvnode /var/lib/kvnode
COPY --from=build /src/target/dist/kvnode /src/target/dist/kvadmin /usr/bin/
# A number: Kubernetes can check that it is not root.
USER 740:740
ENV KVNODE_DATA_DIR=/var/lib/kvnode
VOLUME /var/lib/kvnode
EXPOSE 7400 7480
# Asks only this node: a restart of the container would not bring back a lost majority. The node writes its address to
# the file LOCK. With TLS, set KVADMIN_TLS_CA; if tokens are required, also KVADMIN_TOKEN_FILE.
HEALTHCHECK --start-period=5m CMD kvadmin stats --timeout 5s --endpoints "$(sed -E \
    's/.* listening on ([^ ]+) .*/\1/; s/^(0\.0\.0\.0|\[::\]):/127.0.0.1:/' "$KVNODE_DATA_DIR/LOCK")"
ENTRYPOINT ["kvnode"]
