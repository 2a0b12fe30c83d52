# A mesh of five nodes on this host: docker compose up --build (or docker-compose, from version 1.28 on).
# See docs/cluster.md.
#
# Clients on the host connect to quic://127.0.0.1:4401 ... 4405 (or tls://), admin servers are on 127.0.0.1:4601 ... 4605.
# The nodes listen on all interfaces of their containers, and therefore admit anyone who can reach the published ports:
# these are bound to the host's loopback address.
#
# Three more: docker compose --profile more up --detach --scale more=3
# With Grafana (port 3000), Prometheus (9090) and Jaeger (16686): docker compose --profile monitoring up (docs/operating)

x-node: &node
  image: ${SINEW_IMAGE:-sinew}
  build: .
  command:
    - up
    - --open
    - --listen=quic://0.0.0.0:4400
    - --listen=tls://0.0.0.0:4400
    - --mesh=/ip4/0.0.0.0/udp/4500/quic-v1
    - --mesh=/ip4/0.0.0.0/tcp/4500
    - --admin=0.0.0.0:4600
    # Seed nodes. One reachable seed is enough, and the list need not name every node.
    - --bootstrap=/dns4/node1/udp/4500/quic-v1
    - --bootstrap=/dns4/node1/tcp/4500
    - --bootstrap=/dns4/node2/udp/4500/quic-v1
    - --bootstrap=/dns4/node2/tcp/4500
    - --bootstrap=/dns4/node3/udp/4500/quic-v1
    - --bootstrap=/dns4/node3/tcp/4500
    - --bootstrap=/dns4/node4/udp/4500/quic-v1
    - --bootstrap=/dns4/node4/tcp/4500
    - --bootstrap=/dns4/node5/udp/4500/quic-v1
    - --bootstrap=/dns4/node5/tcp/4500
  environment:
    # The admin servers need a token because requests from the host do not arrive on the container's loopback address.
    # Choose a secret one before you publish the ports on other addresses.
    SINEW_ADMIN_TOKEN: ${SINEW_ADMIN_TOKEN:-sinew-on-this-host}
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
  node1:
    <<: *node
    ports:
      - "127.0.0.1:4401:4400/udp"
      - "127.0.0.1:4401:4400/tcp"
      - "127.0.0.1:4601:4600/tcp"
    volumes:
      - node1:/data

  node2:
    <<: *node
    ports:
      - "127.0.0.1:4402:4400/udp"
      - "127.0.0.1:4402:4400/tcp"
      - "127.0.0.1:4602:4600/tcp"
    volumes:
      - node2:/data

  node3:
    <<: *node
    ports:
      - "127.0.0.1:4403:4400/udp"
      - "127.0.0.1:4403:4400/tcp"
      - "127.0.0.1:4603:4600/tcp"
    volumes:
      - node3:/data

  node4:
    <<: *node
    ports:
      - "127.0.0.1:4404:4400/udp"
      - "127.0.0.1:4404:4400/tcp"
      - "127.0.0.1:4604:4600/tcp"
    volumes:
      - node4:/data

  node5:
    <<: *node
    ports:
      - "127.0.0.1:4405:4400/udp"
      - "127.0.0.1:4405:4400/tcp"
      - "127.0.0.1:4605:4600/tcp"
    volumes:
      - node5:/data

  # Additional nodes, for --scale. Each keeps its identity in an anonymous volume and publishes no port.
  more:
    <<: *node
    profiles: ["more"]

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

# The nodes' identity keys, and the data of Prometheus.
volumes:
  node1:
  node2:
  node3:
  node4:
  node5:
  prometheus:
