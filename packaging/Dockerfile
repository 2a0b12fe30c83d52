# The image of a release, made from a prebuilt binary by packaging/release and by the system tests.
# In the build context, `root` holds the image's files and `data` is an empty directory.
FROM scratch
COPY root/ /
COPY --chown=65532:65532 data /data
# A volume for the join file gets its owner from this directory.
COPY --chown=65532:65532 data /secrets
USER 65532:65532
ENV SINEW_DATA_DIR=/data
VOLUME /data
# Clients (4400), other nodes (4500), the admin server (4600).
EXPOSE 4400/udp 4400/tcp 4500/udp 4500/tcp 4600/tcp
ENTRYPOINT ["/usr/local/bin/sinew"]
CMD ["up"]
