# The deb and rpm packages. deploy/release replaces the @NAMES@.
name: troupe
version: "@VERSION@"
version_schema: none
arch: "@ARCH@"
section: admin
priority: optional
maintainer: The Troupe authors <troupe@localhost>
license: Apache-2.0
description: |
  container orchestrator with the Kubernetes API
  Troupe runs Kubernetes workloads on one node or on a cluster. One agent on
  each node runs the containers of pods, routes Service traffic, serves cluster
  DNS and replaces failed pods.

  This package installs the agent as the systemd service troupe, and the troupe
  command-line client.
suggests: [bash-completion]
umask: 0o022

contents:
  - {src: "@NODE@/bin/*", dst: /usr/bin/}
  - {src: "@NODE@/agent.yaml", dst: /etc/troupe/agent.yaml, type: config|noreplace}
  - {src: "@NODE@/doc", dst: /usr/share/doc/troupe, type: tree}
  - {src: "@NODE@/*.service", dst: /lib/systemd/system/, packager: deb}
  - {src: "@NODE@/*.service", dst: /usr/lib/systemd/system/, packager: rpm}
  - {src: "@COMPLETIONS@/bash", dst: /usr/share/bash-completion/completions/troupe}
  - {src: "@COMPLETIONS@/fish", dst: /usr/share/fish/vendor_completions.d/troupe.fish}
  - {src: "@COMPLETIONS@/zsh", dst: /usr/share/zsh/vendor-completions/_troupe, packager: deb}
  - {src: "@COMPLETIONS@/zsh", dst: /usr/share/zsh/site-functions/_troupe, packager: rpm}

deb:
  compression: "@COMPRESS@"
rpm:
  buildhost: localhost

overrides:
  deb:
    depends:
      - containerd (>= 1.6) | containerd.io
      - runc | containerd.io
      - nftables
      - iproute2
      - e2fsprogs
      - ca-certificates
      - init-system-helpers (>= 1.54)
    scripts:
      preinstall: deploy/deb/preinst
      postinstall: deploy/deb/postinst
      preremove: deploy/deb/prerm
      postremove: deploy/deb/postrm
  rpm:
    depends:
      - (containerd >= 1.6 or containerd.io)
      - (runc or containerd.io)
      - nftables
      - (iproute or iproute2)
      - e2fsprogs
      - ca-certificates
    scripts:
      preinstall: deploy/deb/preinst
      postinstall: deploy/rpm/post
      preremove: deploy/rpm/preun
      postremove: deploy/rpm/postun
