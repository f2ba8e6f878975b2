# The image of TranDB: the server and the `trandb` command, as static binaries on an empty file system.
#
#   docker build -t trandb -f docker/Dockerfile .      compiles inside Docker (fetches rust and crates)
#   just image                                         compiles on this machine (stage `prebuilt`), if it runs Linux
#   docker/dist/image TARBALL TAG                      takes the binaries of a tarball of `just dist` (likewise)
#
# Valid for BuildKit and for the classic builder. The classic builder runs every stage above the one
# asked for, hence the order: `prebuilt` must not wait for `build`, and must succeed without a binary.

# An empty folder: there is no shell to make one in the image.
FROM scratch AS empty
WORKDIR /data

# What both ways share: everything but the binaries.
FROM scratch AS base
# A new volume that is mounted here takes over the owner.
COPY --from=empty --chown=65532:65532 /data /data
VOLUME /data
# TRANDB_DATA_DIR would conflict with `--in-memory`, and make `--testing` keep its data.
ENV _TRANDB_DEFAULT_DATA_DIR=/data
# A number, since an empty file system has no /etc/passwd to look a name up in.
USER 65532:65532
ENV TRANDB_LISTEN=0.0.0.0:8080
# Clients; the other nodes of a cluster.
EXPOSE 8080 8081
# Exec form: there is no shell. Asks where process 1 listens. Loading a data directory may take minutes;
# the first success ends the start period.
HEALTHCHECK --interval=5s --timeout=3s --start-period=10m --retries=3 \
    CMD ["/trandb-server", "healthcheck"]
ENTRYPOINT ["/trandb-server"]

# For tests and CI: the files that `docker/build-image` has put into docker/context.
FROM base AS prebuilt
COPY docker/context/ /

FROM rust:1.100-slim-bookworm AS build
WORKDIR /src
COPY . .
# For `--version`, if the sources are not a plain clone: --build-arg SOURCE_COMMIT="$(git rev-parse HEAD)"
ARG SOURCE_COMMIT
# Statically linked. --target keeps the flag away from proc-macros, which cannot be static.
RUN RUSTFLAGS="-C target-feature=+crt-static" \
    cargo build --profile shipped --locked -p trandb-server -p trandb-cli --target "$(rustc --print host-tuple)" \
    && install -D -t /out target/*/shipped/trandb-server target/*/shipped/trandb

# Last, so that a plain `docker build` gives this one.
FROM base AS runtime
COPY --from=build /out/ /
