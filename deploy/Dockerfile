# docker build -f deploy/Dockerfile -t quorate-kv .
# docker run -d --name quorate -p 127.0.0.1:17001:17001 -v quorate:/data quorate-kv
# Found the cluster, only on its first day, and get the password for clients:
# docker exec quorate quorate-kv init --secret /data/secret 127.0.0.1:17001
# docker exec quorate quorate-kv secret --password /data/secret
FROM rust:1.100-slim-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --release --locked -p quorate-kv

FROM debian:bookworm-slim
COPY --from=build /source/target/release/quorate-kv /usr/local/bin/quorate-kv
COPY --from=build /source/deploy/entrypoint.sh /usr/local/bin/entrypoint.sh
RUN install -d -o 65532 -g 65532 /data
USER 65532:65532
VOLUME /data
EXPOSE 17001 18001 19001
ENTRYPOINT ["/bin/sh", "/usr/local/bin/entrypoint.sh"]
