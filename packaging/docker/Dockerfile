# docker build -t rollcall -f packaging/docker/Dockerfile .
FROM rust:1.95-trixie AS build
WORKDIR /rollcall
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    cargo install --locked --path cli --root /out \
    && cargo xtask notices \
    && strip /out/bin/rollcall \
    && mkdir /out/data

FROM gcr.io/distroless/cc-debian13:nonroot
COPY --from=build /out/bin/rollcall /usr/bin/rollcall
COPY --from=build /rollcall/LICENSE-* /rollcall/target/THIRD-PARTY-NOTICES.txt /usr/share/doc/rollcall/
# A new volume inherits the owner of this directory.
COPY --from=build --chown=nonroot:nonroot /out/data /var/lib/rollcall
# The server replaces `PORT` with the variable of that name, or with 7101.
ENV ROLLCALL_LISTEN=0.0.0.0:PORT ROLLCALL_DATA_DIR=/var/lib/rollcall
EXPOSE 7101
VOLUME /var/lib/rollcall
ENTRYPOINT ["/usr/bin/rollcall"]
CMD ["serve"]
