# The scenes of docs/guides/http.md.
# shellcheck shell=bash

service_is_up() { wait_until listens 8000; }
