# The repository sets where relative paths lie.
dataRoot: /etc
container: {mounts: [{kind: data, source: passwd, target: /a}]}
want:
  - "web.mounts[/a]: web mounts host path passwd (resolves to /etc/passwd), which is sensitive."
