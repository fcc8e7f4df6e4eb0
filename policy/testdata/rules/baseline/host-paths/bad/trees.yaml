container:
  mounts:
    - {kind: bind, source: /etc, target: /a}
    - {kind: bind, source: /etc/passwd, target: /b, readOnly: true}
    - {kind: bind, source: /root/.bashrc, target: /c}
    - {kind: bind, source: /proc, target: /d, readOnly: true}
    - {kind: bind, source: /sys, target: /e, readOnly: true}
    - {kind: bind, source: /dev/mem, target: /f}
    - {kind: bind, source: /var/lib/docker/volumes/x, target: /g}
    - {kind: bind, source: /boot, target: /h}
    - {kind: bind, source: /run/systemd, target: /i}
    - {kind: bind, source: /var/spool/cron, target: /j}
want:
  - "web.mounts[/a]: web mounts host path /etc, which is sensitive."
  - "web.mounts[/b]: web mounts host path /etc/passwd, which is sensitive even read-only."
  - "web.mounts[/c]: web mounts host path /root/.bashrc, which is sensitive."
  - "web.mounts[/d]: web mounts host path /proc, which is sensitive even read-only."
  - "web.mounts[/e]: web mounts host path /sys, which is sensitive even read-only."
  - "web.mounts[/f]: web mounts host path /dev/mem, which is sensitive."
  - "web.mounts[/g]: web mounts host path /var/lib/docker/volumes/x, which is sensitive."
  - "web.mounts[/h]: web mounts host path /boot, which is sensitive."
  - "web.mounts[/i]: web mounts host path /run/systemd, which is sensitive."
  - "web.mounts[/j]: web mounts host path /var/spool/cron, which is sensitive."
