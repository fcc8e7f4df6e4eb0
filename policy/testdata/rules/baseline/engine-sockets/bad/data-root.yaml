# The repository sets where relative paths lie.
dataRoot: /var
container: {mounts: [{kind: data, source: run/docker.sock, target: /a}]}
want:
  - "web.mounts[/a]: web mounts host path run/docker.sock (resolves to /run/docker.sock), which is a container engine socket."
