hostPaths: [/srv/media/]
container: {mounts: [{kind: bind, source: /srv/media/films, target: /m}]}
