# docker build --file packaging/Dockerfile --tag traitwire .
FROM rust:1.95.0-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends cmake musl-tools
WORKDIR /traitwire
COPY . .
RUN packaging/static dist && install -D "target/$(uname -m)-unknown-linux-musl/dist/traitwire" /out/traitwire && \
    install -d -o 10001 -g 10001 -m 0700 /out/data

# The program needs nothing else.
FROM scratch
COPY --from=build /out/traitwire /usr/bin/traitwire
COPY --from=build --chown=10001:10001 /out/data /var/lib/traitwire
USER 10001:10001
ENV TRAITWIRE_DATA=/var/lib/traitwire TRAITWIRE_LISTEN=0.0.0.0:7101
VOLUME /var/lib/traitwire
EXPOSE 7101
ENTRYPOINT ["/usr/bin/traitwire"]
CMD ["serve"]
