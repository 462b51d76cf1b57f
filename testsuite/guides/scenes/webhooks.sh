# The scenes of docs/guides/webhooks.md.
# shellcheck shell=bash

receiver_is_up() { wait_until listens 8000; }
