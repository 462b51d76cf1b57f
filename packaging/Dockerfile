# From the repository's root: docker build -f packaging/Dockerfile -t idemd .
# For a new deployment: docker run --rm --volume idemd-data:/data --entrypoint /usr/bin/walctl idemd init /data

FROM rust:1.100-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends musl-tools
RUN rustup target add "$(uname -m)-unknown-linux-musl"
WORKDIR /src
COPY . .
RUN cargo xtask package --only static
RUN mkdir /programs /empty && tar -xf target/package/idemd-*-musl.tar.gz -C /programs --strip-components=1
RUN install -D -m 644 packaging/examples/container.toml /etc/idemd/idemd.toml

# `--build-context build=FOLDER` replaces the stage above with a folder that has the same files.
FROM scratch
COPY --from=build /programs/idemd /programs/idemctl /programs/walctl /programs/idem-gateway /usr/bin/
# The CAs are for a bucket, and for the gateway's https:// URLs.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /etc/idemd/idemd.toml /etc/idemd/
COPY --from=build --chown=65532:65532 --chmod=750 /empty /data
USER 65532:65532
VOLUME /data
EXPOSE 6379
# A flag of the entrypoint cannot be overridden, so the options that an operator may change are in the file.
# Protected mode refuses this address until the arguments add users or client certificates.
ENTRYPOINT ["/usr/bin/idemd", "--config", "/etc/idemd/idemd.toml", "--dir", "/data", "--bind", "0.0.0.0"]
