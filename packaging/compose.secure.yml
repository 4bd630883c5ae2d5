# Three nodes with mutual TLS. docs/operating/install.md has the commands that create their certificate.
name: traitwire-secure
x-node: &node
  image: traitwire
  # The image is built here. One with this name in a registry would be somebody else's.
  pull_policy: never
  restart: unless-stopped
  # Succeeds if the node reaches a majority, whether or not there are such keys.
  healthcheck: { test: [CMD, traitwire, kv, list, health-check/, --keys-only], interval: 5s }
  secrets: [ca, cert, key]
  environment:
    # A new node takes the id of the entry with its host name.
    TRAITWIRE_PEERS: "1=https://node-1:7101,2=https://node-2:7101,3=https://node-3:7101"
    TRAITWIRE_ENDPOINTS: https://127.0.0.1:7101
    TRAITWIRE_CA: /run/secrets/ca
    TRAITWIRE_CERT: /run/secrets/cert
    TRAITWIRE_KEY: /run/secrets/key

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
secrets:
  ca: { file: "${CERTS:-../traitwire-certs}/ca.pem" }
  cert: { file: "${CERTS:-../traitwire-certs}/node-1-2-3.pem" }
  key: { file: "${CERTS:-../traitwire-certs}/node-1-2-3.key" }
