# docker build -t kvnode -f deploy/Dockerfile --build-arg KV_COMMIT=$(git rev-parse --short=12 HEAD) .
# docker run -d --name kvnode -v kvnode:/var/lib/kvnode -p 127.0.0.1:7400:7400 kvnode --listen 0.0.0.0:7400 --insecure-plaintext
# That store is closed. For the token of a client: docker exec kvnode kvadmin user add app --role write
FROM rust:1.100-slim-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends python3
WORKDIR /src
COPY . .
# The commit that `--version` names. The build context has no .git.
ARG KV_COMMIT
RUN cargo build --profile dist --locked \
    && install -D --strip -t /out/bin target/dist/kvnode target/dist/kvadmin \
    && install -D -m 0644 -t /out/share/doc/kvnode LICENSE-APACHE LICENSE-MIT \
    && deploy/dependencies licenses >/out/share/doc/kvnode/LICENSE-THIRD-PARTY

# deploy/image/build runs only this stage, with its own base and its own /out.
FROM debian:bookworm-slim
# Certificates of public authorities: `kvadmin backup` needs them for object storage.
RUN [ -e /etc/ssl/certs/ca-certificates.crt ] \
    || { apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*; }
RUN useradd --system --uid 740 --user-group --home-dir /var/lib/kvnode --shell /usr/sbin/nologin kvnode \
    && install -d -m 0700 -o kvnode -g kvnode /var/lib/kvnode
COPY --from=build /out/ /usr/
# Fails if the programs need a library that the base lacks.
RUN kvnode --version && kvadmin --version
# A number: Kubernetes can check that it is not root.
USER 740:740
ENV KVNODE_DATA_DIR=/var/lib/kvnode
VOLUME /var/lib/kvnode
EXPOSE 7400 7480
# Asks only this node: a restart of the container would not bring back a lost majority. The node writes its address to
# the file LOCK, and the token of an administrator beside it. With TLS, set KVADMIN_TLS_CA.
# A flag may name another directory than the variable, so the open files of the first process and its children decide.
HEALTHCHECK --start-period=5m CMD for pid in 1 $(cat /proc/1/task/1/children 2>/dev/null); do \
    for lock in $(find /proc/$pid/fd -lname '*/LOCK' 2>/dev/null); do \
    if grep -q ' listening on ' $lock; then export KVNODE_DATA_DIR="$(dirname "$(readlink $lock)")"; break 2; fi; \
    done; done; \
    kvadmin stats --timeout 5s --endpoints "$(sed -E \
    's/.* listening on ([^ ]+) .*/\1/; s/^(0\.0\.0\.0|\[::\]):/127.0.0.1:/' "$KVNODE_DATA_DIR/LOCK")"
ENTRYPOINT ["kvnode"]
