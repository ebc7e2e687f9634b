# Three controllers and two groups of three stores, each with its data on a volume of its own, and a client:
#
#   docker compose up -d                                # docker-compose 1.29 will do, too
#   docker compose exec client quorate put greeting hello
#   docker compose exec client quorate ctl shards
#   REDISCLI_AUTH=$(docker compose exec -T client cat /keys/password) redis-cli -p 7001 get greeting
#   docker compose down && docker compose up -d         # the data stays; `down -v` removes it
#
# The first start makes a password and a secret for the nodes, in the volume `keys`. With QUORATE_OPEN_CLIENTS=on at every `up`,
# the cluster gets no password, and serves whoever reaches it. TiKV's clients need that, because they have no passwords.
#
# Nodes know each other by name: containers may come back under other addresses.

x-node: &node
  image: ${QUORATE_IMAGE:-quorate}
  # A node sizes its caches by this limit. Without one, each of the nine would take a quarter of the machine.
  mem_limit: ${QUORATE_MEMORY:-768m}
  restart: unless-stopped
  stop_grace_period: 2m

x-server: &server
  <<: *node
  entrypoint: ["bash", "-ec"]
  command:
    - |
      trap exit TERM
      is_first() { [ "$$QUORATE_ADVERTISE_LISTEN" = c1:7001 ]; }
      for name in cluster.secret password; do
        if is_first && [ ! -e /keys/$$name ]; then quorate cert secret --dir /keys $$name; fi
        until [ -e /keys/$$name ]; do sleep 0.2; done
      done
      [ "$$QUORATE_OPEN_CLIENTS" = on ] || export QUORATE_REQUIREPASS_FILE=/keys/password
      # c1 founds the cluster only once. If it loses its volume later, it joins as a new store, like any other node.
      if [ -e /data/STORE ]; then
        touch /keys/founded
      elif ! is_first || [ -e /keys/founded ]; then
        until token=$$(quorate ctl token); do sleep 1; done
        touch /keys/founded
        export QUORATE_JOIN=$$QUORATE_ENDPOINTS QUORATE_JOIN_TOKEN=$$token
      fi
      exec quorate serve

x-login: &login
  QUORATE_ENDPOINTS: c1:7001,c2:7001,c3:7001
  QUORATE_USER: default
  QUORATE_PASSWORD_FILE: /keys/password

x-controller: &controller
  <<: *login
  QUORATE_ROLES: controller
  QUORATE_CLUSTER_SECRET_FILE: /keys/cluster.secret
  QUORATE_OPEN_CLIENTS: ${QUORATE_OPEN_CLIENTS:-off}

x-store: &store
  <<: *controller
  QUORATE_ROLES: store
  # For applications in this network with Sentinel settings: s1:7031 to s6:7031, and the name mymaster.
  QUORATE_SENTINEL_LISTEN: 0.0.0.0:7031

services:
  # The first node. The cluster is its own until the others come.
  c1:
    <<: *server
    # Only this service builds the image that all use: concurrent builds of one name fail with "image already exists".
    build: .
    environment:
      <<: *controller
      QUORATE_ADVERTISE_LISTEN: c1:7001
      QUORATE_ADVERTISE_PEER: c1:7101
      QUORATE_ADVERTISE_HTTP: c1:7201
      # gRPC for programs on the host. They cannot reach the stores, so only this node serves it, and forwards.
      QUORATE_GRPC_RAW: 0.0.0.0:7051
      QUORATE_GRPC_TXN: 0.0.0.0:7151
      QUORATE_ADVERTISE_GRPC_RAW: 127.0.0.1:${QUORATE_RAW_PORT:-7051}
      QUORATE_ADVERTISE_GRPC_TXN: 127.0.0.1:${QUORATE_TXN_PORT:-7151}
    volumes: [c1:/data, keys:/keys]
    ports:
      - "127.0.0.1:${QUORATE_PORT:-7001}:7001"
      - "127.0.0.1:${QUORATE_HTTP_PORT:-7201}:7201"
      - "127.0.0.1:${QUORATE_RAW_PORT:-7051}:7051"
      - "127.0.0.1:${QUORATE_TXN_PORT:-7151}:7151"

  c2:
    <<: *server
    environment:
      <<: *controller
      QUORATE_ADVERTISE_LISTEN: c2:7001
      QUORATE_ADVERTISE_PEER: c2:7101
      QUORATE_ADVERTISE_HTTP: c2:7201
    volumes: [c2:/data, keys:/keys]

  c3:
    <<: *server
    environment:
      <<: *controller
      QUORATE_ADVERTISE_LISTEN: c3:7001
      QUORATE_ADVERTISE_PEER: c3:7101
      QUORATE_ADVERTISE_HTTP: c3:7201
    volumes: [c3:/data, keys:/keys]

  s1:
    <<: *server
    environment:
      <<: *store
      QUORATE_ADVERTISE_LISTEN: s1:7001
      QUORATE_ADVERTISE_PEER: s1:7101
      QUORATE_ADVERTISE_HTTP: s1:7201
    volumes: [s1:/data, keys:/keys]

  s2:
    <<: *server
    environment:
      <<: *store
      QUORATE_ADVERTISE_LISTEN: s2:7001
      QUORATE_ADVERTISE_PEER: s2:7101
      QUORATE_ADVERTISE_HTTP: s2:7201
    volumes: [s2:/data, keys:/keys]

  s3:
    <<: *server
    environment:
      <<: *store
      QUORATE_ADVERTISE_LISTEN: s3:7001
      QUORATE_ADVERTISE_PEER: s3:7101
      QUORATE_ADVERTISE_HTTP: s3:7201
    volumes: [s3:/data, keys:/keys]

  s4:
    <<: *server
    environment:
      <<: *store
      QUORATE_ADVERTISE_LISTEN: s4:7001
      QUORATE_ADVERTISE_PEER: s4:7101
      QUORATE_ADVERTISE_HTTP: s4:7201
    volumes: [s4:/data, keys:/keys]

  s5:
    <<: *server
    environment:
      <<: *store
      QUORATE_ADVERTISE_LISTEN: s5:7001
      QUORATE_ADVERTISE_PEER: s5:7101
      QUORATE_ADVERTISE_HTTP: s5:7201
    volumes: [s5:/data, keys:/keys]

  s6:
    <<: *server
    environment:
      <<: *store
      QUORATE_ADVERTISE_LISTEN: s6:7001
      QUORATE_ADVERTISE_PEER: s6:7101
      QUORATE_ADVERTISE_HTTP: s6:7201
    volumes: [s6:/data, keys:/keys]

  # Once: stores s4 to s6 become group 2. Done again, it changes nothing.
  # A store that registers once there are two groups joins neither, so all six must be there first.
  groups:
    <<: *node
    restart: "no"
    healthcheck: {disable: true}
    environment: *login
    volumes: [keys:/keys]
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
      <<: *login
      QUORATE_ENDPOINTS: c1:7001,s1:7001,s2:7001,s3:7001,s4:7001,s5:7001,s6:7001
    volumes: [keys:/keys]
    entrypoint: ["sleep", "infinity"]
    init: true

volumes: {keys: {}, c1: {}, c2: {}, c3: {}, s1: {}, s2: {}, s3: {}, s4: {}, s5: {}, s6: {}}
