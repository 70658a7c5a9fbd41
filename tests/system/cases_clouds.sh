# Cases of tests/system/run: the files that Debian's cloud-init writes on several clouds.
#
# shellcheck shell=bash

case_instance_data() {
  local disk root name status drop_in
  HOSTS_BASE=$(hosts_cloud_base)
  export HOSTS_BASE
  install_on_disk h1
  disk=$(host_disk h1)
  touch "$disk/etc/cloud/cloud-init.disabled"
  # cloud-init probes DNS before it uses a metadata URL.
  sed -i 's/^hosts:.*/hosts: files/' "$disk/etc/nsswitch.conf"
  cp tests/system/instance_data.py "$disk/root"
  host_boot h1
  host_run h1 unshare --net sh -c 'ip link set lo up && python3 /root/instance_data.py /root/clouds' >"$disk/root/log" 2>&1 ||
    fail "$(cat "$disk/root/log")"
  for root in "$disk"/root/clouds/*; do
    name=${root##*/} status=0 drop_in=$root/run/systemd/system/etcd.service.d/20-cloudinit.conf
    host_run h1 etcd-cloudinit --from-cloud-init --sections coreos --detect-addresses --root "/root/clouds/$name" \
      >"$root/log" 2>&1 || status=$?
    case $name:$status in
      applied-*:0) is $'ETCD_ADDR=203.0.113.7:4001\nETCD_PEER_ADDR=10.114.0.2:7001' grep -o 'ETCD.*_ADDR[^"]*' "$drop_in" ;;
      ignored-*:0 | refused-*:1) test ! -e "$drop_in" ;;
      *) fail "$name: exit status $status: $(cat "$root/log")" ;;
    esac
  done

  # The packaged unit gives the addresses to other units.
  host_run h1 'cp /root/clouds/applied-ec2/run/cloud-init/instance-data*.json /run/cloud-init'
  host_run h1 'echo "#cloud-config" >/etc/credstore/etcd.cloud-config && systemctl restart etcd-cloudinit'
  is $'10.114.0.2\n203.0.113.7' host_run h1 systemd-run --quiet --pipe -p EnvironmentFile=/etc/environment \
    printenv COREOS_PRIVATE_IPV4 COREOS_PUBLIC_IPV4
  host_run h1 dpkg -P oxetcd >/dev/null 2>&1
  is "" cat "$disk/etc/environment"
}
