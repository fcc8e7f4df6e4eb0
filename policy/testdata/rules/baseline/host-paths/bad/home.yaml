container: {mounts: [{kind: bind, source: /home/user/, target: /a}, {kind: bind, source: /var/home/user, target: /b, readOnly: true}]}
