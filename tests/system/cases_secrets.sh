# The case `secret_delivery` of tests/system/run: random secrets reach a real unit exactly, or are refused.
#
#   SECRET_SEEDS=1     the seeds, with spaces between them
#   SECRET_COUNT=60    the number of secrets of each seed
#
# shellcheck shell=bash

case_secret_delivery() {
  local seeds
  read -ra seeds <<<"${SECRET_SEEDS:-1}"
  install_on_disk h1
  rm -r "$(host_disk h1)/etc/credstore"
  host_boot h1

  host_run h1 'etcdctl init /root/site && cd /root/site && rm -r services/*' >/dev/null
  printf '%s\n' 'name: production' "members: {h1: $(host_address h1)}" 'groups: {web: {hosts: [h1], services: [probe]}}' \
    >"$(host_disk h1)/root/site/site.yaml"
  echo '{}' | command install -D -m 644 /dev/stdin "$(host_disk h1)/root/site/services/probe/service.yaml"
  host_run h1 'cd /root/site && etcdctl site user-data h1 | etcd-cloudinit --join -' >/dev/null
  host_run h1 'cd /root/site && etcdctl site login'

  python3 tests/system/secret_delivery.py h1 "$(host_disk h1)" "${SECRET_COUNT:-60}" "${seeds[@]}"
}
