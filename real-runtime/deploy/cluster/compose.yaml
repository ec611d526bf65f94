# Three nodes on one machine, and with the profile `monitoring` Prometheus and Grafana. How to start them: docs/guide/containers.md.

x-node: &node
  image: ${QUORATE_IMAGE:-quorate}
  # Where the image looks for quorate.toml.
  working_dir: /etc/quorate
  restart: unless-stopped
  # Long enough for a node to transfer its shard leaderships and disconnect its clients.
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]

services:
  quorate-1:
    <<: *node
    hostname: quorate-1
    networks: { default: { aliases: [quorate-1.quorate] } }
    ports: ["8883:8883", "127.0.0.1:9883:9883"]
    volumes: [".:/etc/quorate:ro", "./secrets:/secrets:ro", "node-1:/data"]
  quorate-2:
    <<: *node
    hostname: quorate-2
    networks: { default: { aliases: [quorate-2.quorate] } }
    ports: ["8884:8883"]
    volumes: [".:/etc/quorate:ro", "./secrets:/secrets:ro", "node-2:/data"]
  quorate-3:
    <<: *node
    hostname: quorate-3
    networks: { default: { aliases: [quorate-3.quorate] } }
    ports: ["8885:8883"]
    volumes: [".:/etc/quorate:ro", "./secrets:/secrets:ro", "node-3:/data"]

  # One port for all nodes: docs/guide/proxies.md.
  haproxy:
    profiles: [load-balancer]
    image: docker.io/library/haproxy:3.2
    restart: unless-stopped
    # The image's default signal waits for all clients to disconnect.
    stop_signal: SIGTERM
    cap_drop: [ALL]
    ports: ["8880:8880"]
    volumes: ["./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]

  prometheus:
    profiles: [monitoring]
    image: docker.io/prom/prometheus:v3.5.0
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["../prometheus:/etc/prometheus:ro", "./secrets:/secrets:ro", "prometheus:/prometheus"]
  grafana:
    profiles: [monitoring]
    image: docker.io/grafana/grafana:12.1.0
    restart: unless-stopped
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ../grafana/datasource.yml:/etc/grafana/provisioning/datasources/quorate.yml:ro
      - ../grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/quorate.yml:ro
      - ../grafana/quorate.json:/etc/quorate-dashboards/quorate.json:ro
      - grafana:/var/lib/grafana

volumes: { node-1: , node-2: , node-3: , prometheus: , grafana: }
