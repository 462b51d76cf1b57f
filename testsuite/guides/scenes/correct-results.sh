# The scenes of docs/guides/correct-results.md.
# shellcheck shell=bash

# The orders 1001 and 1002 are Ada's. The deploy has stored those from 1101 on.
a_bad_deploy_stores_results() {
    serve_new 6379 /var/lib/idemd
    mkdir bin
    cat >bin/my-receipt <<'END'
#!/bin/sh
order=${1##*:} name=ada
[ "$order" -le 1002 ] || name=c$order
printf '{"receipt": %s, "currency": "%s", "email": "%s@example.com"}' "$order" "${2:-EUR}" "$name"
END
    chmod +x bin/my-receipt
    PATH=$PWD/bin:$PATH
    for order in {1001..1600}; do
        currency=EUR
        ((order <= 1100)) || currency=USD
        echo "IDEM payments:charge:$order BEGIN sha256:9f86d081 7c4a8d09 86400000"
        echo "IDEM payments:charge:$order COMPLETE sha256:9f86d081 7c4a8d09 '$(my-receipt "$order" $currency)'"
    done | redis-cli --pipe
    redis-cli IDEM payments:charge:1601 BEGIN sha256:9f86d081 7c4a8d09 86400000
    # An export has only the records that the log proves to be synced.
    redis-cli SAVE
}

the_editor_logs_in() {
    sed 's/^user/ACL SETUSER/' editor.acl | redis-cli
    export REDISCLI_AUTH=CHANGE-editor
}

# No retry may run again, or get a wrong or an erased result.
retries_get_the_new_results() {
    printf 'IDEM payments:charge:%s BEGIN sha256:9f86d081 e5f1a2c3 86400000\n' {1001..1600} | env -u REDISCLI_AUTH redis-cli >retries.txt
    [ "$(grep -c '^completed$' retries.txt) $(grep -c EUR retries.txt) $(grep -c '"receipt": null' retries.txt)" = "600 598 2" ]
}
