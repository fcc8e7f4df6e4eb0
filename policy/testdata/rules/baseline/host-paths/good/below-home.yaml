container: {mounts: [{kind: bind, source: /home/user/media, target: /a}]}
