# A mesh of five nodes on this host: docker compose up --build (or docker-compose, from version 1.29 on).
# Three of them hold the streams, so any one may stop. See docs/operating/containers.md.
#
# Clients on the host connect to quic://127.0.0.1:4401 ... 4405 (or tls://), admin servers are on 127.0.0.1:4601 ... 4605.
# The first three nodes also publish NATS (4222, 4232, 4233), MQTT (1883, 1892, 1893) and HTTP (4700, 4702, 4703).
# The service `demo` prints the console's address and a login, which works for these protocols too.
# The first start creates the realm's key and access list. A client on the host needs an identity:
#   (umask 077; docker compose run --rm -T operator grant me --everything \
#     --at 127.0.0.1:4401,127.0.0.1:4402,127.0.0.1:4403 --out - > me.id)
#
# Three more: docker compose up --detach --scale more=3
# With Grafana (port 3000), Prometheus (9090) and Jaeger (16686): docker compose --profile monitoring up (docs/operating)

x-node: &node
  # The service `operator` builds it. Several builds of one tag would collide.
  image: ${SINEW_IMAGE:-sinew}
  command:
    - up
    - --set=join_file=/secrets/join
    - --listen=quic://0.0.0.0:4400
    - --listen=tls://0.0.0.0:4400
    - --listen=unix:///data/sinew.sock
    - --listen=nats://0.0.0.0:4222
    - --listen=mqtt://0.0.0.0:1883
    - --listen=http://0.0.0.0:4700
    # The host names that other containers use.
    - --set=http.origins=node1,node2,node3,node4,node5,more
    - --mesh=/ip4/0.0.0.0/udp/4500/quic-v1
    - --mesh=/ip4/0.0.0.0/tcp/4500
    - --admin=0.0.0.0:4600
  depends_on:
    operator:
      condition: service_completed_successfully
  environment: &environment
    # The admin servers need a token because requests from the host do not arrive on the container's loopback address.
    # Choose a secret one before you publish the ports on other addresses, and put it into prometheus.yml too.
    SINEW_ADMIN_TOKEN: ${SINEW_ADMIN_TOKEN:-sinew-on-this-host}
    # The address to which the admin pages link. A node that publishes its own ports names those instead.
    SINEW_PROTOCOLS_ADVERTISE: http://127.0.0.1:${SINEW_HTTP_PORT:-4700}
    # Only messages and calls with a `traceparent` header make spans. Without Jaeger these are counted as failed.
    SINEW_TRACE_OTLP: ${SINEW_TRACE_OTLP:-http://jaeger:4318}
  healthcheck:
    test: ["CMD", "sinew", "healthcheck"]
    interval: 2s
    timeout: 5s
    retries: 15
  # Restarts a node that crashed, but not one stopped by `sinew drain`. `unless-stopped` would also start nodes after a
  # reboot, but it restarts drained ones too.
  restart: on-failure

services:
  # Creates the realm at the first start, and keeps its key. Runs any operator command: docker compose run --rm operator realm
  operator:
    image: ${SINEW_IMAGE:-sinew}
    build: .
    # One reachable node of these is enough for a new one to join.
    command: realm new default --dir /secrets --at node1,node2,node3,node4,node5
    environment:
      SINEW_REALM_KEY: /data/default.key
    volumes:
      - operator:/data
      - secrets:/secrets

  node1:
    <<: *node
    hostname: node1
    ports:
      - "127.0.0.1:4401:4400/udp"
      - "127.0.0.1:4401:4400/tcp"
      - "127.0.0.1:4601:4600/tcp"
      - "127.0.0.1:${SINEW_NATS_PORT:-4222}:4222/tcp"
      - "127.0.0.1:${SINEW_MQTT_PORT:-1883}:1883/tcp"
      - "127.0.0.1:${SINEW_HTTP_PORT:-4700}:4700/tcp"
    volumes:
      - node1:/data
      - secrets:/secrets:ro

  node2:
    <<: *node
    hostname: node2
    environment:
      <<: *environment
      SINEW_PROTOCOLS_ADVERTISE: http://127.0.0.1:${SINEW_HTTP_PORT_2:-4702}
    ports:
      - "127.0.0.1:4402:4400/udp"
      - "127.0.0.1:4402:4400/tcp"
      - "127.0.0.1:4602:4600/tcp"
      - "127.0.0.1:${SINEW_NATS_PORT_2:-4232}:4222/tcp"
      - "127.0.0.1:${SINEW_MQTT_PORT_2:-1892}:1883/tcp"
      - "127.0.0.1:${SINEW_HTTP_PORT_2:-4702}:4700/tcp"
    volumes:
      - node2:/data
      - secrets:/secrets:ro

  node3:
    <<: *node
    hostname: node3
    environment:
      <<: *environment
      SINEW_PROTOCOLS_ADVERTISE: http://127.0.0.1:${SINEW_HTTP_PORT_3:-4703}
    ports:
      - "127.0.0.1:4403:4400/udp"
      - "127.0.0.1:4403:4400/tcp"
      - "127.0.0.1:4603:4600/tcp"
      - "127.0.0.1:${SINEW_NATS_PORT_3:-4233}:4222/tcp"
      - "127.0.0.1:${SINEW_MQTT_PORT_3:-1893}:1883/tcp"
      - "127.0.0.1:${SINEW_HTTP_PORT_3:-4703}:4700/tcp"
    volumes:
      - node3:/data
      - secrets:/secrets:ro

  node4:
    <<: *node
    hostname: node4
    ports:
      - "127.0.0.1:4404:4400/udp"
      - "127.0.0.1:4404:4400/tcp"
      - "127.0.0.1:4604:4600/tcp"
    volumes:
      - node4:/data
      - secrets:/secrets:ro

  node5:
    <<: *node
    hostname: node5
    ports:
      - "127.0.0.1:4405:4400/udp"
      - "127.0.0.1:4405:4400/tcp"
      - "127.0.0.1:4605:4600/tcp"
    volumes:
      - node5:/data
      - secrets:/secrets:ro

  # The login is plain, because the ports are published on loopback only and requests do not arrive from there.
  demo:
    image: ${SINEW_IMAGE:-sinew}
    init: true
    entrypoint: ["bash", "-ec"]
    command:
      - |
        # Another grant would replace the password.
        [ -s /data/console-login ] || (umask 077; sinew grant console --secret --plain --everything --yes >/data/console-login)
        printf 'The console is at http://127.0.0.1:${SINEW_HTTP_PORT:-4700}/\n%s\n' "$$(</data/console-login)"
        SINEW_IDENTITY=/data/default.key exec bash /demo quic://node{1,2,3,4,5}:4400
    environment:
      SINEW_REALM_KEY: /data/default.key
      # Leaves names such as `orders` to the examples of the manual.
      DEMO_PREFIX: demo-
    # `docker compose restart` does not wait for the nodes, and the demo fails until they are back.
    restart: on-failure
    depends_on:
      node1: { condition: service_healthy }
      node2: { condition: service_healthy }
      node3: { condition: service_healthy }
      node4: { condition: service_healthy }
      node5: { condition: service_healthy }
    volumes:
      - operator:/data
      - ./examples/demo:/demo:ro

  # Additional nodes, for --scale. Each keeps its identity in an anonymous volume and publishes no port.
  more:
    <<: *node
    # Not a profile, because `down` leaves the containers of a profile that it is not told of.
    deploy:
      replicas: 0
    environment:
      <<: *environment
      # Scaling down removes several at once, with their data.
      SINEW_STORE_REPLICA: on-request
    volumes:
      - secrets:/secrets:ro

  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v2.53.4}
    profiles: ["monitoring"]
    command:
      - --config.file=/etc/prometheus/sinew/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=15d
    ports:
      - "127.0.0.1:9090:9090/tcp"
    volumes:
      - ./docs/operating/prometheus:/etc/prometheus/sinew:ro
      - prometheus:/prometheus
    restart: unless-stopped

  # Probes the nodes' readiness for Prometheus.
  blackbox:
    image: ${BLACKBOX_IMAGE:-prom/blackbox-exporter:v0.25.0}
    profiles: ["monitoring"]
    restart: unless-stopped

  grafana:
    image: ${GRAFANA_IMAGE:-grafana/grafana:11.6.0}
    profiles: ["monitoring"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/sinew/sinew.json
    ports:
      - "127.0.0.1:3000:3000/tcp"
    volumes:
      - ./docs/operating/grafana/sinew.json:/etc/grafana/sinew/sinew.json:ro
      - ./docs/operating/grafana/datasources.yml:/etc/grafana/provisioning/datasources/sinew.yml:ro
      - ./docs/operating/grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/sinew.yml:ro
    restart: unless-stopped

  # Keeps traces in memory. Applications on the host send their own spans to port 4318.
  jaeger:
    image: ${JAEGER_IMAGE:-jaegertracing/all-in-one:1.62.0}
    profiles: ["monitoring"]
    environment:
      COLLECTOR_OTLP_HTTP_HOST_PORT: 0.0.0.0:4318
      MEMORY_MAX_TRACES: "100000"
    ports:
      - "127.0.0.1:16686:16686/tcp"
      - "127.0.0.1:4318:4318/tcp"
    restart: unless-stopped

# The realm key, the join file, the nodes' data, and that of Prometheus.
volumes:
  operator:
  secrets:
  node1:
  node2:
  node3:
  node4:
  node5:
  prometheus:
