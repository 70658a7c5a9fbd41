#cloud-config
#> apply 1
#> validate 1
#> 15: error: the decimal of 0755? write 0755
coreos:
  etcd: {name: n1}
write_files:
  - path: /etc/app.conf
    permissions: 420
    owner: root
    content: |
      port=80
  - path: /opt/bin/start
    content: "#!/bin/sh"
    permissions: "493"
