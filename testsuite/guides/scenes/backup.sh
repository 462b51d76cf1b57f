# The waits and the bucket of docs/guides/backup.md.
# shellcheck shell=bash

backup_is_current() { wait_until walctl verify --max-age 5m backup/current; }

# .ci/run installs an rclone that has `serve s3` into the target directory.
start_bucket() {
    mkdir -p /mnt/idemd-copies
    PATH=${CARGO_TARGET_DIR:-$CLONE/target}/rclone/bin:$PATH \
        rclone serve s3 /mnt --quiet --addr 127.0.0.1:9000 --auth-key backup,bucket-secret &
    wait_until curl --noproxy '*' 127.0.0.1:9000
}
