# Three etcd members and two join servers behind a load balancer, for evaluation and testing:
#
#   docker compose up --detach --build --wait
#   export LOCKKEEPER_TOKEN=$(docker compose exec --no-TTY lockkeeper1 lockkeeper token create)
#   docker compose up --detach controller1 controller2
#   docker compose exec etcd1 etcdctl member list
#
# The etcd members use plain HTTP on a private network. Only the join API is published.

x-etcd: &etcd
  image: quay.io/coreos/etcd:${ETCD_TAG:-v3.6.18}
  restart: unless-stopped
  # etcd waits 7 s for open watches, and only then transfers leadership. Docker's default is 10 s.
  stop_grace_period: 30s
  healthcheck:
    test: ["CMD", "etcdctl", "endpoint", "health"]
    interval: 2s
    timeout: 3s
    retries: 30

# Only lockkeeper1 builds this image, because concurrent builds of one tag can fail (docker/buildx#3576).
x-image: &image
  image: lockkeeper
  pull_policy: never

x-lockkeeper: &lockkeeper
  <<: *image
  restart: unless-stopped
  # Shares the CA that issues the API certificates. The first server creates it.
  volumes: ["pki:/var/lib/lockkeeper/pki"]
  command:
    - serve
    - --listen=:9443
    - --external-url=https://balancer:9443
    - --etcd-endpoints=http://etcd1:2379,http://etcd2:2379,http://etcd3:2379
  healthcheck:
    test: ["CMD", "lockkeeper", "health"]
    interval: 2s
    timeout: 3s
    retries: 30

# Additional controllers, which join through the load balancer. They start only when requested by name.
x-controller: &controller
  <<: *image
  profiles: ["join"]
  restart: unless-stopped
  stop_grace_period: 30s
  environment:
    LOCKKEEPER_TOKEN: ${LOCKKEEPER_TOKEN:-}

services:
  etcd1:
    <<: *etcd
    command:
      - etcd
      - --name=etcd1
      - --data-dir=/etcd-data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd1:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --initial-advertise-peer-urls=http://etcd1:2380
      - --initial-cluster=etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
    volumes: ["etcd1:/etcd-data"]

  etcd2:
    <<: *etcd
    command:
      - etcd
      - --name=etcd2
      - --data-dir=/etcd-data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd2:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --initial-advertise-peer-urls=http://etcd2:2380
      - --initial-cluster=etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
    volumes: ["etcd2:/etcd-data"]

  etcd3:
    <<: *etcd
    command:
      - etcd
      - --name=etcd3
      - --data-dir=/etcd-data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd3:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --initial-advertise-peer-urls=http://etcd3:2380
      - --initial-cluster=etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
    volumes: ["etcd3:/etcd-data"]

  lockkeeper1:
    <<: *lockkeeper
    build:
      context: .
      args:
        ETCD_TAG: ${ETCD_TAG:-v3.6.18}
        NODE_TAG: ${NODE_TAG:-24-slim}
    depends_on:
      etcd1: { condition: service_healthy }
      etcd2: { condition: service_healthy }
      etcd3: { condition: service_healthy }

  lockkeeper2:
    <<: *lockkeeper
    depends_on:
      lockkeeper1: { condition: service_healthy }

  balancer:
    image: haproxy:3.0
    restart: unless-stopped
    depends_on:
      lockkeeper2: { condition: service_healthy }
    ports: ["9443:9443"]
    volumes: ["./deploy/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]

  # A container may get another IP address at each start, so the peer URLs must have names, and etcd must listen on
  # all interfaces. That is safe here, because these containers have only the private network and publish no port.
  controller1:
    <<: *controller
    command:
      - join
      - --name=controller1
      - --peer-url=http://controller1:2380
      - --
      - --listen-client-urls=http://0.0.0.0:2379
      - --listen-peer-urls=http://0.0.0.0:2380

  controller2:
    <<: *controller
    command:
      - join
      - --name=controller2
      - --peer-url=http://controller2:2380
      - --
      - --listen-client-urls=http://0.0.0.0:2379
      - --listen-peer-urls=http://0.0.0.0:2380

volumes:
  etcd1:
  etcd2:
  etcd3:
  pki:
