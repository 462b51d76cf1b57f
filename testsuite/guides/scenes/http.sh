# The scenes of docs/guides/http.md. The other pages about HTTP use these functions too.
# shellcheck shell=bash

# On a terminal, curl prints the names of headers in bold.
curl() { command curl --no-styled-output "$@"; }

# The test dependencies' scripts are not in the PATH.
uvicorn() { python3 -m uvicorn "$@"; }
flask() { python3 -m flask "$@"; }

listens() { : <"/dev/tcp/127.0.0.1/$1"; }

service_is_up() { wait_until listens 8000; }

# Replaces each pending record with one whose hold has ended, instead of waiting for minutes.
holds_have_ended() {
    python3 - <<'PYTHON'
import redis

server = redis.Redis(port=7379, protocol=2)
for key in server.keys():
    fields = server.execute_command("IDEM", key, "INSPECT")
    record = dict(zip(fields[::2], fields[1::2]))
    if record[b"state"] == b"pending":
        server.delete(key)
        server.execute_command("IDEM", key, "BEGIN", record[b"fingerprint"], record[b"owner"], 86_400_000, "HOLD", 1, "KEEP")
PYTHON
    sleep 0.05
}
