# PostgreSQL with synchronous replication on three nodes. See docs/guides/replicated-database.md.
x-member: &member
  image: ${PATRONI_IMAGE:?build the Dockerfile beside this file, and set its name here}
  init: true
  deploy:
    replicas: 3
    placement: {max_replicas_per_node: 1}

services:
  etcd:
    <<: *member
    command: [etcd]
    environment:
      ETCD_NAME: etcd-{{.Task.Slot}}
      ETCD_DATA_DIR: /data/etcd
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-{{.Task.Slot}}.etcd:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-{{.Task.Slot}}.etcd:2379
      ETCD_INITIAL_CLUSTER: etcd-1=http://etcd-1.etcd:2380,etcd-2=http://etcd-2.etcd:2380,etcd-3=http://etcd-3.etcd:2380
      ETCD_AUTO_COMPACTION_RETENTION: 1h
      ETCD_LOGGER: zap
      ETCD_LOG_LEVEL: warn
    networks: [consensus]
    volumes: [etcd:/data]
    x-gitops: {stateful: true}

  db:
    <<: *member
    command: [patroni, /etc/patroni.yml]
    environment:
      PATRONI_NAME: db-{{.Task.Slot}}
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: db-{{.Task.Slot}}.db:5432
      PATRONI_RESTAPI_CONNECT_ADDRESS: db-{{.Task.Slot}}.db:8008
      PATRONI_RESTAPI_USERNAME: patroni
      PATRONI_RESTAPI_PASSWORD: ${REPLICATION_PASSWORD:?}
      PATRONI_REPLICATION_PASSWORD: ${REPLICATION_PASSWORD:?}
      PATRONI_SUPERUSER_PASSWORD: ${DB_PASSWORD:?}
    networks: [default, consensus]
    volumes: [db:/data, ./patroni.yml:/etc/patroni.yml:ro]
    stop_grace_period: 1m
    x-gitops:
      stateful: true
      # An update continues only when the member runs PostgreSQL again. Patroni itself restarts a failed PostgreSQL.
      readiness: {http: /readiness, port: 8008, interval: 2s}

networks:
  consensus: {internal: true}

volumes:
  etcd:
  db:
