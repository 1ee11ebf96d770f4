# A demonstration: Redis, three order services and the dashboard. See docs/install.md.
#
#   docker compose up --build
#   http://127.0.0.1:5000/    the order services
#   http://127.0.0.1:5004/    the dashboard; for its token: docker compose exec dashboard cat token
name: pawl

x-orders: &orders
  build: .
  init: true
  # In one network namespace, the instances share port 5000, and the kernel spreads the connections.
  network_mode: service:dashboard
  environment:
    PAWL_ORDERS_URL: redis://redis
    PAWL_ORDERS_BIND: 0.0.0.0
    PAWL_ORDERS_WORK_MS: "20"
  volumes:
    - orders:/data

services:
  redis:
    image: ${REDIS_IMAGE:-redis:8}
    command: [redis-server, --appendonly, "yes", --appendfsync, always]
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 1s
      retries: 30
    volumes:
      - redis:/data

  dashboard:
    build: .
    init: true
    # Other containers can reach this address, so the dashboard requires a token.
    command:
      - sh
      - -ec
      - |
        test -s token || (umask 077; od -An -N32 -tx1 /dev/urandom | tr -d ' \n' > token; echo >> token)
        exec pawl-dashboard --bind 0.0.0.0 --token-file token
    environment:
      PAWL_URL: redis://redis
    ports:
      - 127.0.0.1:5000:5000
      - 127.0.0.1:5004:5004
    volumes:
      - dashboard:/data
    depends_on:
      redis:
        condition: service_healthy

  orders-1:
    <<: *orders
    command: [pawl-orders, --instance, orders-1]
  orders-2:
    <<: *orders
    command: [pawl-orders, --instance, orders-2]
  orders-3:
    <<: *orders
    command: [pawl-orders, --instance, orders-3]

volumes:
  dashboard:
  orders:
  redis:
