# The deb and rpm packages. Paths are relative to an unpacked release archive; see ../dist.
name: gitopsd
arch: ${ARCH}
version: ${PACKAGE_VERSION}
version_schema: none
section: admin
maintainer: ${MAINTAINER}
license: Apache-2.0
description: |-
  GitOps for your own machines
  Runs Compose files from a Git repository on containerd, on one machine or a cluster.
contents:
  - {src: gitopsd, dst: /usr/bin/gitopsd}
  - {src: gitopsctl, dst: /usr/bin/gitopsctl}
  - {src: gitops-keeper, dst: /usr/bin/gitops-keeper}
  - {src: gitops-ingress, dst: /usr/bin/gitops-ingress}
  - {src: gitops-render, dst: /usr/bin/gitops-render}
  - {src: systemd/*, dst: /usr/lib/systemd/system/}
  - {src: share/man/man1/*, dst: /usr/share/man/man1/}
  - {src: share/bash-completion/completions/*, dst: /usr/share/bash-completion/completions/}
  - {src: share/fish/vendor_completions.d/*, dst: /usr/share/fish/vendor_completions.d/}
  - {src: share/zsh/site-functions/*, dst: /usr/share/zsh/vendor-completions/, packager: deb}
  - {src: share/zsh/site-functions/*, dst: /usr/share/zsh/site-functions/, packager: rpm}
  - {dst: /usr/share/doc/gitopsd, type: dir}
  - {src: LICENSE, dst: /usr/share/doc/gitopsd/copyright}
  - {src: "*.md", dst: /usr/share/doc/gitopsd/}
scripts:
  postinstall: postinstall
  preremove: preremove
  postremove: postremove
rpm:
  buildhost: localhost
overrides:
  deb:
    # containerd.io is Docker's package, which includes runc.
    depends: ["containerd (>= 1.6) | containerd.io (>= 1.6)", "runc | containerd.io", ca-certificates]
    recommends: [apparmor, kmod]
  rpm:
    depends: [containerd, runc, ca-certificates]
    recommends: [kmod]
