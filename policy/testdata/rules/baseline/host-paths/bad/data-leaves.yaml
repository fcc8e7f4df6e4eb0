dataRoot: /srv/data
container:
  mounts:
    - {kind: data, source: ../../etc, target: /a}
    - {kind: volume, source: shop_db, target: /b, subpath: x/../../y}
want:
  - "web.mounts[/a]: the source of the mount at /a escapes its data directory or volume."
  - "web.mounts[/b]: the source of the mount at /b escapes its data directory or volume."
