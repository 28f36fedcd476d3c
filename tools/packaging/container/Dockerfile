# Build from the root of the repository: see docs/install.md.
FROM rust:1.100-bookworm AS build
ARG SUNSTAR_COMMIT
WORKDIR /source
COPY . .
RUN rustup component add llvm-tools \
    && server=$(tools/packaging/build-optimised) \
    && install -D "$server" target/release/sunstar

FROM debian:bookworm-slim
RUN groupadd --gid 7400 sunstar \
    && useradd --uid 7400 --gid 7400 --home-dir /var/lib/sunstar --shell /usr/sbin/nologin sunstar \
    && install -d -o sunstar -g sunstar -m 700 /var/lib/sunstar
# For backups to object stores.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /source/target/release/sunstar /usr/bin/
COPY tools/packaging/container/sunstar.toml /etc/sunstar/
ENV SUNSTAR_CONFIG=/etc/sunstar/sunstar.toml
USER 7400:7400
VOLUME /var/lib/sunstar
# Backups and exports spool there, also under a read-only root.
VOLUME /tmp
ENV TMPDIR=/tmp
EXPOSE 6379 7400 7401 7402
ENTRYPOINT ["sunstar"]
CMD ["start"]
