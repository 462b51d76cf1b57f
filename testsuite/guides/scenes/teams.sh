# The scenes of docs/guides/teams.md.
# shellcheck shell=bash

# Prints the command of a worker that begins each of these mails, and never completes it.
begin() { printf 'IDEM mail:%s BEGIN sha256:9f86d081 7c4a8d09 86400000 HOLD 1 KEEP\n' "$@"; }

provider_fails() {
    # `idemctl pending` lists the oldest operation first.
    for mail in 17 18; do
        begin $mail | redis-cli -p 7379 --user operator
        sleep 0.01
    done
    begin {19..1016} | redis-cli -p 7379 --user operator --pipe
    sleep 0.01
}
