hostPaths: []
container: {mounts: [{kind: bind, source: /opt, target: /m}]}
want:
  - "web.mounts[/m]: web mounts host path /opt, which is not under hostPaths."
