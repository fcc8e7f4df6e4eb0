container:
  mounts:
    - {kind: bind, source: /var, target: /a, readOnly: true}
    - {kind: bind, source: /var/lib, target: /b}
    - {kind: bind, source: /home, target: /c}
    - {kind: bind, source: /etc/localtime, target: /d}
want:
  - "web.mounts[/a]: web mounts host path /var, which is sensitive even read-only."
  - "web.mounts[/b]: web mounts host path /var/lib, which is sensitive."
  - "web.mounts[/c]: web mounts host path /home, which is sensitive."
  - "web.mounts[/d]: web mounts host path /etc/localtime, which is sensitive."
