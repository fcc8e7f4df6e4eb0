hostPaths: [/srv/media]
container: {mounts: [{kind: bind, source: /srv/media2, target: /m}]}
want:
  - "web.mounts[/m]: web mounts host path /srv/media2, which is not under hostPaths."
