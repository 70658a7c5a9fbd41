#cloud-config
#> apply 1
#> validate 1
#> 10: warning: the decimal of 0644? write 0644
#> 16: error: the decimal of 0755? write 0755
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
