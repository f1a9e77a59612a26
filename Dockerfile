FROM rust:1.95.0-bookworm AS build
WORKDIR /src
COPY . .
# The commit that `meridian node status` shows. The build context has no .git directory.
ARG MERIDIAN_BUILD_COMMIT
RUN cargo build --release --locked -p meridian

FROM debian:bookworm-slim
RUN useradd --uid 10001 --user-group --home-dir /var/lib/meridian meridian \
    && install -d -o meridian -g meridian -m 0700 /var/lib/meridian
COPY --from=build /src/target/release/meridian /usr/local/bin/meridian
COPY --chown=10001:10001 cli/packaging/container.toml /etc/meridian/meridian.toml
ENV MERIDIAN_CONFIG=/etc/meridian/meridian.toml
USER 10001:10001
WORKDIR /var/lib/meridian
VOLUME /var/lib/meridian
EXPOSE 26257 26357 8080
ENTRYPOINT ["meridian"]
CMD ["start"]
