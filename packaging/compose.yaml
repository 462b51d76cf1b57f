# A server for development. It has no password, and forgets all records when it stops.
# For production, read docs/tutorials/deployment.md.
#
#   docker compose -f packaging/compose.yaml up --wait
#
# The URL is redis://127.0.0.1:7379 on this machine, and redis://idemd:7379 for other services in this file.
name: idemd-dev
services:
  idemd:
    build:
      context: ..
      dockerfile: packaging/Dockerfile
    # The image's own entrypoint has --dir, which --dev refuses.
    entrypoint: [/usr/bin/idemd]
    # Docker cannot forward a port to the container's loopback address.
    command: [--dev, --port, "7379", --bind, 0.0.0.0, --protected-mode, "no"]
    environment:
      # The image has no other writable directory.
      TMPDIR: /data
    ports:
      # Without the address, Docker would open the server to your whole network.
      - 127.0.0.1:7379:7379
    healthcheck:
      # Any read will do. `status` would also fail for a warning, such as an abandoned operation.
      test: [CMD, /usr/bin/idemctl, horizon, "127.0.0.1:7379", --timeout, 2s]
      interval: 5s
