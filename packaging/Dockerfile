# From the repository's root: docker build -f packaging/Dockerfile -t idemd .

FROM rust:1.95-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends musl-tools
RUN rustup target add "$(uname -m)-unknown-linux-musl"
WORKDIR /src
COPY . .
RUN cargo xtask package --only static
# The CAs are for a bucket, and for the gateway's https:// URLs.
RUN mkdir -p /image/usr/bin \
    && tar -xf target/package/idemd-*.tar.gz -C /image/usr/bin --strip-components=1 --wildcards --no-wildcards-match-slash '*/idemd' '*/idemctl' '*/walctl' '*/idem-gateway' \
    && install -D -m 644 -t /image/etc/ssl/certs /etc/ssl/certs/ca-certificates.crt \
    && install -d -o 65532 -g 65532 -m 750 /image/data

FROM scratch
COPY --from=build /image /
USER 65532:65532
VOLUME /data
EXPOSE 6379
# Protected mode refuses this address until the arguments add users or client certificates.
ENTRYPOINT ["/usr/bin/idemd", "--dir", "/data", "--bind", "0.0.0.0"]
