# The images of both containers. `make image` builds them; with binaries that exist already, the
# targets core-prebuilt and sidecar-prebuilt only copy them:
#
#   docker build --target core .
#   docker build --target core-prebuilt -f Dockerfile a-directory-with-metastore-core
#
# They also copy LICENSE and THIRD-PARTY-NOTICES if the directory contains them. Before you publish such an image,
# run `.ci/dist/notices DIRECTORY`, as .ci/release does.
#
# Core alone serves port 2379 and keeps its data in a volume. It requires a password for root, or
# METASTORE_ALLOW_UNAUTHENTICATED=true:
#
#   docker run -p 2379:2379 -v metastore:/var/lib/metastore -e METASTORE_ROOT_PASSWORD=PASSWORD metastore-core:0.4.0
#
# Both programs run without a shell, as user 65532, on a read-only root. They write only to the data volume
# and to the directory of the admin socket.
#
# The targets etcd and etcd-prebuilt give core the shape of etcd's image (docs/deploy/install.md).
ARG BUILD_IMAGE=docker.io/library/rust:1.100-bookworm
# Has the libraries that the programs are linked to, glibc and libgcc, and little else. It also has the
# CA certificates in /etc/ssl/certs, without which no object store of a cloud can be reached.
ARG BASE_IMAGE=gcr.io/distroless/cc-debian12:nonroot
# Only for etcdctl and etcdutl.
ARG ETCD_IMAGE=gcr.io/etcd-development/etcd:v3.7.5

FROM ${BUILD_IMAGE} AS builder
# hadolint ignore=DL3008
RUN apt-get update \
 && apt-get install -y --no-install-recommends libclang-dev python3 \
 && rm -rf /var/lib/apt/lists/*
ENV METASTORE_CACHE=/cache CARGO_TARGET_DIR=/cache/target
WORKDIR /src
# Tests compile faster with `quick`.
ARG PROFILE=release

# Dependencies have a layer of their own, which changes only with the manifests and the lock file. The
# sources in it are stubs. RocksDB, which takes longest, is kept in a cache mount.
COPY Cargo.toml Cargo.lock ./
COPY .cargo .cargo
COPY .ci/choose-rocksdb .ci/env .ci/need .ci/release-env .ci/rocksdb .ci/target-dir .ci/
COPY core/Cargo.toml core/
COPY core/domain/Cargo.toml core/domain/
COPY core/migrate/Cargo.toml core/migrate/
COPY proto/backups/Cargo.toml proto/backups/
COPY proto/messages/Cargo.toml proto/messages/
COPY proto/settings/Cargo.toml proto/settings/
COPY sidecar/Cargo.toml sidecar/
COPY tests/bench/load/Cargo.toml tests/bench/load/
COPY tests/e2e/Cargo.toml tests/e2e/
COPY tests/framework/rust/Cargo.toml tests/framework/rust/
COPY tests/integration/Cargo.toml tests/integration/
COPY tests/repository/Cargo.toml tests/repository/
RUN --mount=type=cache,id=metastore-rocksdb,target=/cache/rocksdb \
    find . -mindepth 2 -name Cargo.toml -printf '%h/src/lib.rs\n' >/tmp/stubs \
 && xargs -n 1 install -D -m 644 /dev/null </tmp/stubs \
 && for main in proto/messages/build.rs core/build.rs core/migrate/build.rs core/src/main.rs \
      core/migrate/src/main.rs sidecar/src/main.rs tests/bench/load/main.rs; do \
      echo 'fn main() {}' >"$main"; \
    done \
 && bash -euc '. .ci/release-env; cargo build --profile "$PROFILE" --locked --bin metastore-core --bin metastore-sidecar' \
 && cargo clean --profile "$PROFILE" --workspace

COPY LICENSE ./
COPY .ci/dist/notices .ci/dist/
RUN .ci/dist/notices /notices

COPY proto proto
COPY core core
COPY sidecar sidecar
# For --version: the context has no .git.
ARG REVISION=unknown
# Keeps function names for backtraces, and removes the other debugging information.
RUN --mount=type=cache,id=metastore-rocksdb,target=/cache/rocksdb \
    METASTORE_BUILD_COMMIT="$REVISION" \
    bash -euc '. .ci/release-env; cargo build --profile "$PROFILE" --locked --bin metastore-core --bin metastore-sidecar' \
 && mkdir /out /links \
 && ln -s metastore-core /links/etcd \
 && for program in metastore-core metastore-sidecar; do \
      strip --strip-debug -o "/out/$program" "$CARGO_TARGET_DIR/$PROFILE/$program"; \
    done

FROM ${BASE_IMAGE} AS runtime
ARG BASE_IMAGE
ARG VERSION=0.4.0
ARG REVISION=unknown
ARG CREATED=1970-01-01T00:00:00Z
LABEL org.opencontainers.image.vendor="metastore" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}" \
      org.opencontainers.image.created="${CREATED}" \
      org.opencontainers.image.base.name="${BASE_IMAGE}"
USER 65532:65532
STOPSIGNAL SIGTERM

FROM runtime AS core-image
LABEL org.opencontainers.image.title="metastore-core" \
      org.opencontainers.image.description="A durable store that speaks etcd's v3 API"
# Defaults for a container that is started alone: flags and ETCD_ variables win over them. Copying the empty
# /tmp makes a directory that the user of the image may write to: there is no shell for mkdir.
ENV METASTORE_DEFAULT_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 \
    METASTORE_DEFAULT_DATA_DIR=/var/lib/metastore/data
COPY --from=runtime --chown=65532:65532 /tmp /var/lib/metastore
VOLUME /var/lib/metastore
EXPOSE 2379
ENTRYPOINT ["/usr/local/bin/metastore-core"]

FROM runtime AS sidecar-image
LABEL org.opencontainers.image.title="metastore-sidecar" \
      org.opencontainers.image.description="Health checks, metrics and compaction for a metastore core"
EXPOSE 2381
ENTRYPOINT ["/usr/local/bin/metastore-sidecar"]

FROM ${ETCD_IMAGE} AS etcd-tools

# What compose files and manifests for etcd rely on: root, which owns their volumes and keys, no entrypoint
# before their `etcdctl …`, the working directory, etcd's defaults, and etcdctl for health checks.
FROM runtime AS etcd-image
LABEL org.opencontainers.image.title="metastore-core" \
      org.opencontainers.image.description="metastore's core, to run in place of etcd's image"
# hadolint ignore=DL3002
USER 0:0
WORKDIR /var/lib/etcd
COPY --from=etcd-tools /usr/local/bin/etcdctl /usr/local/bin/etcdutl /usr/local/bin/
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]

# The notices of a prebuilt image are optional. A pattern may match nothing only if another source of the same COPY
# exists: a program in this stage, and the empty /tmp in those that copy from it.
FROM runtime AS prebuilt
COPY metastore-cor[e] metastore-sideca[r] LICENS[E] THIRD-PARTY-NOTICE[S] /

FROM etcd-image AS etcd-prebuilt
COPY --from=prebuilt /tmp /LICENS[E] /THIRD-PARTY-NOTICE[S] /usr/share/doc/metastore/
COPY --chmod=755 metastore-core /usr/local/bin/metastore-core
# A second copy: there is no shell to make a link.
COPY --chmod=755 metastore-core /usr/local/bin/etcd

FROM etcd-image AS etcd
COPY --from=builder /notices/ /usr/share/doc/metastore/
COPY --from=builder /out/metastore-core /usr/local/bin/metastore-core
COPY --from=builder /links/ /usr/local/bin/

FROM core-image AS core-prebuilt
COPY --from=prebuilt /tmp /LICENS[E] /THIRD-PARTY-NOTICE[S] /usr/share/doc/metastore/
COPY --chmod=755 metastore-core /usr/local/bin/metastore-core
COPY --chmod=755 metastore-core /usr/local/bin/etcd

FROM sidecar-image AS sidecar-prebuilt
COPY --from=prebuilt /tmp /LICENS[E] /THIRD-PARTY-NOTICE[S] /usr/share/doc/metastore/
COPY --chmod=755 metastore-sidecar /usr/local/bin/metastore-sidecar

FROM sidecar-image AS sidecar
COPY --from=builder /notices/ /usr/share/doc/metastore/
COPY --from=builder /out/metastore-sidecar /usr/local/bin/metastore-sidecar

FROM core-image AS core
COPY --from=builder /notices/ /usr/share/doc/metastore/
COPY --from=builder /out/metastore-core /usr/local/bin/metastore-core
COPY --from=builder /links/ /usr/local/bin/
