# Three coordinators, three nodes and their standbys on one machine: any one container may fail.
# docs/deploy.md says how to make the image and the secrets.
name: larder

x-member: &member
  image: larder
  pull_policy: never
  environment:
    LARDER_CLUSTER_KEY_FILE: /run/secrets/larder.key
    LARDER_REQUIREPASS_FILE: /run/secrets/client.pass
    LARDER_JOIN: coordinator-1:16379,coordinator-2:16379,coordinator-3:16379
    LARDER_DATA_DIR: /data/member
  secrets: [larder.key, client.pass]
  # After `larder cluster stop`, the members stay down.
  restart: on-failure
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *member
  # It sets the default maxmemory, too.
  mem_limit: 1g
  # A node hands its keys to the others first, or saves them if all stop.
  stop_grace_period: 1h
  depends_on: [coordinator-1, coordinator-2, coordinator-3]

services:
  coordinator-1:
    <<: *member
    command: coordinator 0.0.0.0:6379 --cluster-announce coordinator-1:6379
    ports: ["127.0.0.1:6379:6379"]
    volumes: ["coordinator-1:/data"]
  coordinator-2:
    <<: *member
    command: coordinator 0.0.0.0:6379 --cluster-announce coordinator-2:6379
    ports: ["127.0.0.1:6380:6379"]
    volumes: ["coordinator-2:/data"]
  coordinator-3:
    <<: *member
    command: coordinator 0.0.0.0:6379 --cluster-announce coordinator-3:6379
    ports: ["127.0.0.1:6381:6379"]
    volumes: ["coordinator-3:/data"]
  node-1:
    <<: *node
    command: node 0.0.0.0:6379 --cluster-announce node-1:6379 --snapshot-dir /data/snapshots
    volumes: ["node-1:/data"]
  node-2:
    <<: *node
    command: node 0.0.0.0:6379 --cluster-announce node-2:6379 --snapshot-dir /data/snapshots
    volumes: ["node-2:/data"]
  node-3:
    <<: *node
    command: node 0.0.0.0:6379 --cluster-announce node-3:6379 --snapshot-dir /data/snapshots
    volumes: ["node-3:/data"]
  standby-1:
    <<: *node
    command: node 0.0.0.0:6379 --cluster-announce standby-1:6379 --snapshot-dir /data/snapshots --standby
    volumes: ["standby-1:/data"]
  standby-2:
    <<: *node
    command: node 0.0.0.0:6379 --cluster-announce standby-2:6379 --snapshot-dir /data/snapshots --standby
    volumes: ["standby-2:/data"]
  standby-3:
    <<: *node
    command: node 0.0.0.0:6379 --cluster-announce standby-3:6379 --snapshot-dir /data/snapshots --standby
    volumes: ["standby-3:/data"]

volumes:
  coordinator-1:
  coordinator-2:
  coordinator-3:
  node-1:
  node-2:
  node-3:
  standby-1:
  standby-2:
  standby-3:

secrets:
  larder.key:
    file: secrets/larder.key
  client.pass:
    file: secrets/client.pass
