# Three nodes on one machine, to try a cluster. Load the image first (docs/start/install.md), then:
#   export DROVER_CLUSTER_SECRET=$(openssl rand -hex 32)
#   docker compose up -d
#   docker compose exec hub1 drover console
#   docker compose exec hub1 drover cluster key export >encryption.key    # keep this copy: the data needs it
name: drover

x-node: &node
  image: ${DROVER_IMAGE:-localhost/drover:latest}
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  stop_grace_period: 60s
  environment:
    DROVER_CLUSTER__NODES: "[hub1,hub2,hub3]"
    DROVER_CLUSTER_SECRET: ${DROVER_CLUSTER_SECRET:?create one with openssl rand -hex 32}
    DROVER_NODE__HOST_NAMES: "[${DROVER_HOST_NAME:-localhost}]"
    DROVER_STOP__DRAIN: 10s

services:
  hub1:
    <<: *node
    hostname: hub1
    volumes: ["hub1:/var/lib/drover", "keys:/etc/drover-keys"]
    ports: ["8883:8883", "5671:5671", "8443:8443", "7443:7443"]
  hub2:
    <<: *node
    hostname: hub2
    volumes: ["hub2:/var/lib/drover", "keys:/etc/drover-keys"]
    ports: ["8884:8883", "5681:5671", "8444:8443", "7444:7443"]
  hub3:
    <<: *node
    hostname: hub3
    volumes: ["hub3:/var/lib/drover", "keys:/etc/drover-keys"]
    ports: ["8885:8883", "5691:5671", "8445:8443", "7445:7443"]

volumes:
  # The first node creates the encryption key here.
  keys:
  hub1:
  hub2:
  hub3:
