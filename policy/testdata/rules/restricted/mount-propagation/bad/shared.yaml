container: {mounts: [{kind: bind, source: /mnt, target: /mnt, propagation: rshared}]}
want:
  - "web.mounts[/mnt]: web mounts /mnt with rshared propagation."
