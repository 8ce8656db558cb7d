# Builds an image from source. See docs/operating/install.md.
# The Helm chart in server/dist/helm relies on its user, its data directory and its shell.
FROM rust:1.100-slim-trixie AS rust

FROM gcc:16-trixie AS build
ENV RUSTUP_HOME=/usr/local/rustup CARGO_HOME=/usr/local/cargo PATH=/usr/local/cargo/bin:$PATH
COPY --from=rust $RUSTUP_HOME $RUSTUP_HOME
COPY --from=rust $CARGO_HOME $CARGO_HOME
RUN apt-get update && apt-get install -y --no-install-recommends libclang-dev python3
WORKDIR /src
COPY . .
# The image's own toolchain, instead of the one that rust-toolchain.toml would download.
RUN rm rust-toolchain.toml && make dist DIST=/dist && mkdir /out && tar -xzf /dist/*.tar.gz -C /out --strip-components=1

FROM debian:trixie-slim
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --home-dir /var/lib/troupe troupe && install -d -m 700 -o troupe -g troupe /var/lib/troupe
COPY --from=build /out/bin /usr/local/bin
COPY --from=build /out/share/doc /usr/local/share/doc
USER 10001:10001
WORKDIR /var/lib/troupe
VOLUME /var/lib/troupe
EXPOSE 20180 20160 21200
ENTRYPOINT ["troupe"]
CMD ["start"]
