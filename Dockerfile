# A minimal image: the Lockkeeper executable, its shared libraries, and etcd with its tools.
ARG ETCD_TAG=v3.6.18
ARG NODE_TAG=24-slim
FROM quay.io/coreos/etcd:${ETCD_TAG} AS etcd

FROM node:${NODE_TAG} AS build
WORKDIR /app
COPY package.json package-lock.json .npmrc ./
RUN npm ci --ignore-scripts
COPY . .
RUN node --import tsx scripts/executable.ts $(node --print process.arch)
WORKDIR /image
RUN mkdir -p etc tmp usr/local/bin /data/pki \
  && chmod 1777 tmp \
  && echo 'lockkeeper:x:65532:65532::/var/lib/lockkeeper:' > etc/passwd \
  && cp /app/release/lockkeeper-* usr/local/bin/lockkeeper \
  && cp --dereference --parents /lib*/ld-linux-*.so.? . \
  && for name in libc libdl libgcc_s libm libpthread libstdc++; do \
    cp --dereference --parents /lib/*-linux-gnu/$name.so.? . || exit; done

FROM scratch
ENV PATH=/usr/local/bin LOCKKEEPER_DATA_DIR=/var/lib/lockkeeper
COPY --from=build /image /
COPY --from=etcd /usr/local/bin/etcd /usr/local/bin/etcdctl /usr/local/bin/etcdutl /usr/local/bin/
COPY --from=build --chown=65532:65532 /data /var/lib/lockkeeper
USER 65532:65532
VOLUME /var/lib/lockkeeper
EXPOSE 9443
ENTRYPOINT ["lockkeeper"]
CMD ["serve", "--listen=:9443"]
