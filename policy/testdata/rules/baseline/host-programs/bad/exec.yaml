container:
  image: docker.io/library/scratch:latest
  mounts:
    - {kind: bind, source: /etc/alternatives, target: /etc/alternatives, readOnly: true}
    - {kind: bind, source: /usr, target: /usr, readOnly: true}
want:
  - "web.mounts[/usr]: web runs the host's programs."
