# Three nodes on a network of their own: docker compose --file packaging/compose.yml up --build --wait
# Anybody who reaches a port can read and change everything. compose.secure.yml uses certificates.
name: traitwire
x-node: &node
  image: traitwire
  # The image is built here. One with this name in a registry would be somebody else's.
  pull_policy: never
  restart: unless-stopped
  # Succeeds if the node reaches a majority, whether or not there are such keys.
  healthcheck: { test: [CMD, traitwire, kv, list, health-check/, --keys-only], interval: 5s }
  environment:
    TRAITWIRE_INSECURE: "true"
    # A new node takes the id of the entry with its host name.
    TRAITWIRE_PEERS: "1=http://node-1:7101,2=http://node-2:7101,3=http://node-3:7101"

services:
  node-1:
    <<: *node
    # Only one service builds: several that write the same image at once can fail.
    build: { context: .., dockerfile: packaging/Dockerfile }
    hostname: node-1
    ports: ["127.0.0.1:7101:7101"]
    volumes: ["node-1:/var/lib/traitwire"]
  node-2:
    <<: *node
    hostname: node-2
    ports: ["127.0.0.1:7102:7101"]
    volumes: ["node-2:/var/lib/traitwire"]
  node-3:
    <<: *node
    hostname: node-3
    ports: ["127.0.0.1:7103:7101"]
    volumes: ["node-3:/var/lib/traitwire"]
volumes: { node-1: , node-2: , node-3: }
