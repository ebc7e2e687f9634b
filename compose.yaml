# Three controllers and two groups of three stores, each with its data on a volume of its own, and a client:
#
#   docker compose up -d                                # docker-compose 1.29 will do, too
#   docker compose exec client quorate put greeting hello
#   docker compose exec client quorate ctl shards
#   redis-cli -p 7001 get greeting
#   docker compose down && docker compose up -d         # the data stays; `down -v` removes it
#
# Nodes know each other by name: containers may come back under other addresses.

x-node: &node
  image: ${QUORATE_IMAGE:-quorate}
  # A node sizes its caches by this limit. Without one, each of the nine would take a quarter of the machine.
  mem_limit: ${QUORATE_MEMORY:-768m}
  restart: unless-stopped
  stop_grace_period: 2m

x-controller: &controller
  QUORATE_ROLES: controller
  QUORATE_JOIN: c1:7001,c2:7001,c3:7001

x-store: &store
  QUORATE_ROLES: store
  # For applications in this network with Sentinel settings: s1:7031 to s6:7031, and the name mymaster.
  QUORATE_SENTINEL_LISTEN: 0.0.0.0:7031
  QUORATE_JOIN: c1:7001,c2:7001,c3:7001

services:
  # The first node: it joins nobody. The cluster is its own until the others come.
  c1:
    <<: *node
    # Only this service builds the image that all use: concurrent builds of one name fail with "image already exists".
    build: .
    environment:
      QUORATE_ROLES: controller
      QUORATE_ADVERTISE_LISTEN: c1:7001
      QUORATE_ADVERTISE_PEER: c1:7101
      QUORATE_ADVERTISE_HTTP: c1:7201
      # gRPC for programs on the host. They cannot reach the stores, so only this node serves it, and forwards.
      QUORATE_GRPC_RAW: 0.0.0.0:7051
      QUORATE_GRPC_TXN: 0.0.0.0:7151
      QUORATE_ADVERTISE_GRPC_RAW: 127.0.0.1:${QUORATE_RAW_PORT:-7051}
      QUORATE_ADVERTISE_GRPC_TXN: 127.0.0.1:${QUORATE_TXN_PORT:-7151}
    volumes: [c1:/data]
    ports:
      - "127.0.0.1:${QUORATE_PORT:-7001}:7001"
      - "127.0.0.1:${QUORATE_HTTP_PORT:-7201}:7201"
      - "127.0.0.1:${QUORATE_RAW_PORT:-7051}:7051"
      - "127.0.0.1:${QUORATE_TXN_PORT:-7151}:7151"

  c2:
    <<: *node
    environment:
      <<: *controller
      QUORATE_ADVERTISE_LISTEN: c2:7001
      QUORATE_ADVERTISE_PEER: c2:7101
      QUORATE_ADVERTISE_HTTP: c2:7201
    volumes: [c2:/data]

  c3:
    <<: *node
    environment:
      <<: *controller
      QUORATE_ADVERTISE_LISTEN: c3:7001
      QUORATE_ADVERTISE_PEER: c3:7101
      QUORATE_ADVERTISE_HTTP: c3:7201
    volumes: [c3:/data]

  s1:
    <<: *node
    environment:
      <<: *store
      QUORATE_ADVERTISE_LISTEN: s1:7001
      QUORATE_ADVERTISE_PEER: s1:7101
      QUORATE_ADVERTISE_HTTP: s1:7201
    volumes: [s1:/data]

  s2:
    <<: *node
    environment:
      <<: *store
      QUORATE_ADVERTISE_LISTEN: s2:7001
      QUORATE_ADVERTISE_PEER: s2:7101
      QUORATE_ADVERTISE_HTTP: s2:7201
    volumes: [s2:/data]

  s3:
    <<: *node
    environment:
      <<: *store
      QUORATE_ADVERTISE_LISTEN: s3:7001
      QUORATE_ADVERTISE_PEER: s3:7101
      QUORATE_ADVERTISE_HTTP: s3:7201
    volumes: [s3:/data]

  s4:
    <<: *node
    environment:
      <<: *store
      QUORATE_ADVERTISE_LISTEN: s4:7001
      QUORATE_ADVERTISE_PEER: s4:7101
      QUORATE_ADVERTISE_HTTP: s4:7201
    volumes: [s4:/data]

  s5:
    <<: *node
    environment:
      <<: *store
      QUORATE_ADVERTISE_LISTEN: s5:7001
      QUORATE_ADVERTISE_PEER: s5:7101
      QUORATE_ADVERTISE_HTTP: s5:7201
    volumes: [s5:/data]

  s6:
    <<: *node
    environment:
      <<: *store
      QUORATE_ADVERTISE_LISTEN: s6:7001
      QUORATE_ADVERTISE_PEER: s6:7101
      QUORATE_ADVERTISE_HTTP: s6:7201
    volumes: [s6:/data]

  # Once: stores s4 to s6 become group 2. Done again, it changes nothing.
  # A store that registers once there are two groups joins neither, so all six must be there first.
  groups:
    <<: *node
    restart: "no"
    healthcheck: {disable: true}
    environment:
      QUORATE_ENDPOINTS: c1:7001,c2:7001,c3:7001
    entrypoint: ["bash", "-c"]
    command:
      - |
        for attempt in {1..60}; do
          quorate ctl group add 1 s1:7001 s2:7001 s3:7001 &&
            quorate ctl group remove 1 s4:7001 s5:7001 s6:7001 &&
            quorate ctl join 2=s4:7001,s5:7001,s6:7001 && exit 0
          sleep 1
        done
        exit 1

  client:
    <<: *node
    healthcheck: {disable: true}
    environment:
      QUORATE_ENDPOINTS: c1:7001,s1:7001,s2:7001,s3:7001,s4:7001,s5:7001,s6:7001
    entrypoint: ["sleep", "infinity"]
    init: true

volumes: {c1: {}, c2: {}, c3: {}, s1: {}, s2: {}, s3: {}, s4: {}, s5: {}, s6: {}}
