scope: db
restapi: {listen: "0.0.0.0:8008"}
etcd3: {hosts: "etcd-1.etcd:2379,etcd-2.etcd:2379,etcd-3.etcd:2379"}
watchdog: {mode: "off"}

bootstrap: # read only when the cluster is created; change it later with patronictl edit-config
  initdb: [data-checksums, {encoding: UTF8}]
  dcs:
    ttl: 20
    loop_wait: 2
    retry_timeout: 9
    synchronous_mode: true
    synchronous_mode_strict: true # without a replica, writes wait instead of being at risk
    postgresql: {use_pg_rewind: true}

postgresql:
  listen: 0.0.0.0:5432
  data_dir: /data/postgresql
  pgpass: /tmp/pgpass
  parameters: {unix_socket_directories: /tmp}
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
  pg_hba:
    - local all all peer
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256
