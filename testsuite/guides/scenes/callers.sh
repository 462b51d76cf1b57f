# The scenes of docs/guides/callers.md.
# shellcheck shell=bash

# The service of http.md, with the resolver of that page.
the_shop_runs() {
    for file in shop.py resolver.py app.py; do
        sed -n "/^# $file\$/,/^\`\`\`\$/p" "$CLONE/docs/guides/http.md" | sed '$d' >"$file"
    done
    sed -i -e '1a from resolver import ask_bank, time_of_key' -e 's/scope="default",/& resolve_abandoned=ask_bank, created_at=time_of_key,/' app.py
    development_server
    uvicorn app:app --port 8000 >app.log 2>&1 &
    service_is_up
}
