container:
  mounts:
    - {kind: bind, source: /, target: /rootfs, readOnly: true}
    - {kind: bind, source: /run, target: /a}
    - {kind: bind, source: /var/run, target: /b, readOnly: true}
    - {kind: bind, source: /var/../run/, target: /c}
    - {kind: bind, source: /run/docker, target: /d}
want:
  - "web.mounts[/a]: web mounts host path /run, which contains container engine sockets."
  - "web.mounts[/b]: web mounts host path /var/run (resolves to /run), which contains container engine sockets."
  - "web.mounts[/c]: web mounts host path /var/../run/ (resolves to /run), which contains container engine sockets."
  - "web.mounts[/d]: web mounts host path /run/docker, which is in a container engine's socket directory."
  - "web.mounts[/rootfs]: web mounts host path /, which contains container engine sockets."
