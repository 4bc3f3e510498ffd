# One node with a closed store, an S3 key and a bucket. In this folder:
#
#     (umask 077; echo "KVNODE_S3_SECRET_KEY=$(openssl rand -hex 16)" >.env)
#     docker compose up --detach --wait
#     docker compose exec kvnode kvadmin cluster health
#
# Other services use http://kvnode:7400, and programs on this machine http://127.0.0.1:7400.
name: kvnode
services:
  kvnode:
    # Compose builds the image unless you have loaded that of a release.
    image: kvnode:0.1.0
    build: {context: .., dockerfile: deploy/Dockerfile}
    environment:
      KVNODE_LISTEN: 0.0.0.0:7400
      KVNODE_INSECURE_PLAINTEXT: "true"
      KVNODE_S3_ACCESS_KEY: ${KVNODE_S3_ACCESS_KEY:-app}
      KVNODE_S3_SECRET_KEY: ${KVNODE_S3_SECRET_KEY:?set it to a password of 8 characters or more}
      # With true, this key can neither remove versions nor change the settings of buckets.
      KVNODE_S3_OBJECTS_ONLY: ${KVNODE_S3_OBJECTS_ONLY:-false}
      KVNODE_S3_BUCKETS: ${KVNODE_S3_BUCKETS:-shop}
      # Receivers of bucket notifications, such as thumbs=http://app:8080/uploaded: see docs/notifications.md.
      KVNODE_S3_WEBHOOKS: ${KVNODE_S3_WEBHOOKS:-}
      KVNODE_S3_WEBHOOK_TOKENS: ${KVNODE_S3_WEBHOOK_TOKENS:-}
      # Names that requests without a signature may use, such as reads of a public bucket.
      KVNODE_WEB_HOSTS: kvnode
    ports:
      # Nothing is encrypted. Turn on TLS before you open the port to other machines: see docs/security.md.
      - 127.0.0.1:7400:7400
    volumes:
      # For a folder instead, such as ./data, first run: sudo install -d -m 700 -o 740 -g 740 data
      - data:/var/lib/kvnode
      # For KVNODE_VALUE_DIRS: see docs/disks.md. With rslave, the node sees a disk that is mounted later.
      # - /mnt/kvnode:/mnt/kvnode:rslave
      # `kvadmin restore --prefix` keeps the tables of a backup here.
      - /tmp
    restart: unless-stopped
    # At least the time that a node needs to stop; see TimeoutStopSec in deploy/debian/kvnode.service.
    stop_grace_period: 90s
    read_only: true
    cap_drop: [ALL]
  # A daily, encrypted backup. To switch it on, create its key, and keep a copy of that on another machine:
  #
  #     sudo install -d -m 700 -o 740 -g 740 backup
  #     docker run --rm -v "$PWD/backup:/backup" --entrypoint kvadmin kvnode:0.1.0 key new /backup/key
  #
  # Copy backup.env.example to backup.env, and set the target and KVADMIN_KEY_FILE. Add COMPOSE_PROFILES=backup to .env.
  backup:
    profiles: [backup]
    image: kvnode:0.1.0
    # The command ends when the next backup is due, and Docker starts it again.
    entrypoint: [kvadmin, backup, run, --wait]
    restart: unless-stopped
    env_file: [{path: backup.env, required: false}]
    environment:
      KVADMIN_ENDPOINTS: kvnode:7400
    depends_on:
      kvnode: {condition: service_healthy}
    volumes:
      # For node-admin.token.
      - data:/var/lib/kvnode:ro
      # For the files that backup.env names, such as the key. The user 740 must be able to read them.
      - ./backup:/etc/kvnode/backup:ro
    # The check of the image would ask for a node in this container.
    healthcheck: {disable: true}
    read_only: true
    cap_drop: [ALL]
volumes:
  data:
