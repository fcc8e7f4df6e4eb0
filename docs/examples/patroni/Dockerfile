FROM debian:12
RUN apt-get update \
 && apt-get install -y --no-install-recommends etcd-server patroni postgresql-15 python3-etcd \
 && rm -rf /var/lib/apt/lists/* \
 && install -d -o postgres -g postgres /data
ENV LANG=C.UTF-8 PATH=$PATH:/usr/lib/postgresql/15/bin
USER postgres
