# Ways to write a sensitive path that does not look like one.
container:
  mounts:
    - {kind: bind, source: /srv/../etc/shadow, target: /a}
    - {kind: bind, source: //etc/./ssh, target: /b}
    - {kind: bind, source: /bin, target: /c}
    - {kind: bind, source: /lib/systemd, target: /d}
    - {kind: bind, source: /var/run/dbus, target: /e}
    - {kind: bind, source: /etc/ssl/certs/../private, target: /f, readOnly: true}
    - {kind: bind, source: /home/me/.ssh, target: /g}
    - {kind: bind, source: /dev/null/../sda, target: /h}
want:
  - "web.mounts[/a]: web mounts host path /srv/../etc/shadow (resolves to /etc/shadow), which is sensitive."
  - "web.mounts[/b]: web mounts host path //etc/./ssh (resolves to /etc/ssh), which is sensitive."
  - "web.mounts[/c]: web mounts host path /bin (resolves to /usr/bin), which is sensitive."
  - "web.mounts[/d]: web mounts host path /lib/systemd (resolves to /usr/lib/systemd), which is sensitive."
  - "web.mounts[/e]: web mounts host path /var/run/dbus (resolves to /run/dbus), which is sensitive."
  - "web.mounts[/f]: web mounts host path /etc/ssl/certs/../private (resolves to /etc/ssl/private), which is sensitive even read-only."
  - "web.mounts[/g]: web mounts host path /home/me/.ssh, which is sensitive."
  - "web.mounts[/h]: web mounts host path /dev/null/../sda (resolves to /dev/sda), which is sensitive."
