volumes: [{name: shop_sock, key: sock, options: {type: none, o: bind, device: /var/run/docker.sock}}]
want:
  - "volumes.sock: volume sock binds host path /run/docker.sock, which is a container engine socket."
