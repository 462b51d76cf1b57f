# The scenes of docs/guides/gateway.md.
# shellcheck shell=bash

backend_is_up() { wait_until listens 3000; }

resolver_is_up() { wait_until listens 3001; }

gateway_has_stopped() { wait %idem-gateway || true; }
