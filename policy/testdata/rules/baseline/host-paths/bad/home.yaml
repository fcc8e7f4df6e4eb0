container: {mounts: [{kind: bind, source: /home/user/, target: /a}, {kind: bind, source: /var/home/user, target: /b, readOnly: true}]}
want:
  - "web.mounts[/a]: web mounts host path /home/user/ (resolves to /home/user), which exposes a whole home directory and its keys."
  - "web.mounts[/b]: web mounts host path /var/home/user, which exposes a whole home directory and its keys."
