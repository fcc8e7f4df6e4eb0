container:
  mounts:
    - {kind: bind, source: /var/run/docker.sock, target: /a, readOnly: true}
    - {kind: bind, source: /run/containerd/containerd.sock, target: /b}
    - {kind: bind, source: /run/user/1000/podman/podman.sock, target: /c}
    - {kind: bind, source: /run/crio/crio.sock, target: /d}
    - {kind: bind, source: /home/me/.colima/docker.sock, target: /e}
    - {kind: bind, source: /run/gitopsd/gitopsd.sock, target: /f}
want:
  - "web.mounts[/a]: web mounts host path /var/run/docker.sock (resolves to /run/docker.sock), which is a container engine socket."
  - "web.mounts[/b]: web mounts host path /run/containerd/containerd.sock, which is a container engine socket."
  - "web.mounts[/c]: web mounts host path /run/user/1000/podman/podman.sock, which is a container engine socket."
  - "web.mounts[/d]: web mounts host path /run/crio/crio.sock, which is a container engine socket."
  - "web.mounts[/e]: web mounts host path /home/me/.colima/docker.sock, which is a container engine socket."
  - "web.mounts[/f]: web mounts host path /run/gitopsd/gitopsd.sock, which is a container engine socket."
