# The scenes of docs/guides/webhooks.md.
# shellcheck shell=bash
# shellcheck source=testsuite/guides/scenes/http.sh
source "$CLONE/testsuite/guides/scenes/http.sh"

receiver_is_up() { wait_until listens 8000; }
