packages: [podman, catatonit, busybox]
after: [firewall]
# The container mounts the host's /usr into this root file system, so the example needs no registry.
# With an image of your own, pull it here, so that the download ends before the old container stops.
prepare: |
  mkdir -p /var/lib/help/rootfs
  ln -sf -t /var/lib/help/rootfs usr/lib usr/lib64
# Podman generates help.service from help.container.
restart: help
port: 8080
health: /help/
