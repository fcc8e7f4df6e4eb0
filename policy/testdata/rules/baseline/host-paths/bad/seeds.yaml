# A seed is written to where data are: by the repository's dataRoot, or by a path that climbs.
dataRoot: /etc
container:
  mounts:
    - {kind: content, seed: true, source: cron.d/job, target: /a}
    - {kind: content, seed: true, source: ../etc/cron.d/job, target: /b}
want:
  - "web.mounts[/a]: web mounts host path cron.d/job (resolves to /etc/cron.d/job), which is sensitive."
  - "web.mounts[/b]: the source of the mount at /b escapes its data directory or volume."
