# docker build -f crates/jobs/deploy/Dockerfile -t jobq .
# Without a secret, the host listens only on loopback, here that of the machine:
# docker run --name jobq --network host -v jobq:/var/lib/jobq jobq
# docker exec -it jobq jobq status
FROM rust:1.100-slim-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --release --locked -p quorate-jobs --bin jobq --features s3

FROM debian:bookworm-slim
# For the bucket's certificate.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /source/target/release/jobq /usr/local/bin/jobq
RUN install -d -o 65532 -g 65532 /var/lib/jobq
USER 65532:65532
VOLUME /var/lib/jobq
EXPOSE 7000 8000 9000
ENTRYPOINT ["jobq"]
CMD ["run", "--id=1", "--seeds=1=127.0.0.1:7000", "--api=127.0.0.1:8000"]
