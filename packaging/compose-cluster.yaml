# Cluster on one host for trials, for Docker Compose: three members, and two nodes with a copy of each file on both.
# The first member creates the secret that all containers share.
#
#     docker load -i dist/filegrid-0.7.0-dev-image-amd64.tar
#     docker compose -f packaging/compose-cluster.yaml up -d
#     docker compose -f packaging/compose-cluster.yaml exec node-1 filegridctl node list
x-common: &common
  image: filegrid:0.7.0-dev
  restart: unless-stopped
  # A node waits up to drain_s for a gap, as long for running transfers, and 20 seconds to pass on its primaries.
  stop_grace_period: 90s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-member: &member
  <<: *common
  entrypoint: [/usr/bin/filegrid-meta]

x-member-settings: &member-settings
  FILEGRID_META_MEMBERS: &members 1@member-1:8090,2@member-2:8090,3@member-3:8090
  FILEGRID_META_SECRET_FILE: &secret /shared/cluster.secret
  FILEGRID_META_REPLICAS: 2

x-node: &node
  FILEGRID_METADATA_MEMBERS: *members
  FILEGRID_METADATA_SECRET_FILE: *secret
  FILEGRID_SECRETS_KEY: /shared/secrets.key
  FILEGRID_RELAY: 0.0.0.0:8092

services:
  member-1:
    <<: *member
    environment: { <<: *member-settings, FILEGRID_META_ID: 1 }
    volumes: ["shared:/shared", "member-1:/data"]
  member-2:
    <<: *member
    environment: { <<: *member-settings, FILEGRID_META_ID: 2 }
    volumes: ["shared:/shared", "member-2:/data"]
  member-3:
    <<: *member
    environment: { <<: *member-settings, FILEGRID_META_ID: 3 }
    volumes: ["shared:/shared", "member-3:/data"]
  node-1:
    <<: *common
    environment: { <<: *node, FILEGRID_RELAY_ADDRESS: "node-1:8092" }
    ports: ["8080:8080", "8443:8443", "2222:2222"]
    # The nodes stop before the members, without which their stop takes longer.
    depends_on: [member-1, member-2, member-3]
    # The first node creates the operator's token.
    healthcheck: { test: [CMD, filegridctl, node, list], interval: 5s, retries: 20 }
    volumes: ["shared:/shared", "node-1:/data"]
  node-2:
    <<: *common
    environment: { <<: *node, FILEGRID_RELAY_ADDRESS: "node-2:8092" }
    ports: ["8081:8080", "8444:8443", "2223:2222"]
    depends_on: { node-1: { condition: service_healthy } }
    volumes: ["shared:/shared", "node-2:/data"]

volumes: { shared: , member-1: , member-2: , member-3: , node-1: , node-2: }
