container: {mounts: [{kind: bind, source: /mnt, target: /mnt, propagation: rshared}]}
