# The scenes of docs/guides/replication.md.
# shellcheck shell=bash

replica_is_dead() {
    stopped b
    wait_until prints noreplicas idemctl status 127.0.0.1:7379
}

primary_is_dead() { stopped a; }
