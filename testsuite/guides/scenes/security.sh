# The waits of docs/guides/security.md.
# shellcheck shell=bash

certificate_is_reloaded() { wait_until grep reloaded server.log; }
action_is_logged() { wait_until grep audit server.log; }
