# Security options in the packaged unit.
#
# shellcheck shell=bash

# refuses_to_start HOST TEXT: check that a restart of etcd ends with status 78 and this text.
refuses_to_start() {
  host_run "$1" 'systemctl daemon-reload; ! systemctl restart etcd 2>/dev/null'
  is 78 host_run "$1" systemctl show -P ExecMainStatus etcd
  # Select by identifier, because journald cannot find the unit of a process that has already exited.
  within 10 host_run "$1" "journalctl -t etcd -o cat | grep -F '$2'"
}

case_protection() {
  install_on_disk h1
  host_boot h1
  within 30 is_active h1 etcd

  host_run h1 'echo export ETCD_TLS=managed >/etc/default/etcd'
  refuses_to_start h1 'systemd has not set ETCD_TLS'
  is 78 host_run h1 'etcd -check 2>/dev/null || echo $?'

  host_run h1 'groupadd apps; echo ETCD_UNIX_SOCKET_GROUP=apps >/etc/default/etcd'
  refuses_to_start h1 SupplementaryGroups=apps
  host_run h1 "set -e; $(print_block docs/security/tls.md "The unix socket" 1)" >/dev/null
  is apps host_run h1 stat -c %G /run/etcd/client.sock

  # The certificate is a credential, and the CA is in the configuration file.
  host_run h1 'set -e; cd /root; etcdctl tls init . --hosts n1=127.0.0.1; cp n1/etcd.cert n1/etcd.key /etc/credstore
    install -m 644 ca.crt /etc/etcd; echo ETCD_CA_FILE=/etc/etcd/ca.crt >/etc/etcd/etcd.conf; systemctl restart etcd
    systemctl reload etcd
    curl -fsS --cacert ca.crt --cert client/etcd.cert --key client/etcd.key https://127.0.0.1:4001/version
    ! curl -sk https://127.0.0.1:4001/version' >/dev/null
  is 4 host_run h1 'etcd -print-config | grep -cE "^(data_dir = ./var/lib/etcd|unix_socket_group = .apps|cert_file = )"'

  # The fallback of a credential does not replace a file that a drop-in names, even if only root can read the drop-in.
  host_run h1 'set -e; umask 077; printf "[Service]\nLoadCredential=etcd.ca:/root/late.crt\n" >/etc/systemd/system/etcd.service.d/late.conf
    systemctl daemon-reload; ! systemctl restart etcd 2>/dev/null'
  within 10 host_run h1 "journalctl -o cat | grep -F 'the credential etcd.ca from /root/late.crt'"
  host_run h1 'cp /root/ca.crt /root/late.crt'
  within 30 is_active h1 etcd
  host_run h1 'rm /etc/systemd/system/etcd.service.d/late.conf'

  # The store has credentials that the unit does not load.
  host_run h1 'printf "[Service]\nLoadCredential=\n" >/etc/systemd/system/etcd.service.d/old.conf; : >/etc/etcd/etcd.conf'
  refuses_to_start h1 'systemd did not pass it'

  # tls is indented too little.
  host_run h1 'set -e; rm /etc/systemd/system/etcd.service.d/old.conf /etc/credstore/etcd.*; systemctl daemon-reload
    printf "#cloud-config\ncoreos:\n  etcd:\n    bind-addr: 0.0.0.0\n  tls: managed\n" >/etc/credstore/etcd.cloud-config
    ! systemctl start etcd 2>/dev/null'
  is no host_run h1 systemctl show -P AssertResult etcd
  within 10 host_run h1 "journalctl -u etcd-cloudinit -o cat | grep -F 'belongs directly below coreos.etcd'"
}
