# Checks of the v3 API on a host with the package. They share the boot of case_package.
#
# shellcheck shell=bash

# call_gateway HOST PORT CALL JSON: print the response of a call on loopback.
call_gateway() { host_run "$1" "curl -sf -m 10 http://127.0.0.1:$2/v3/$3 -H 'Content-Type: application/json' -d '$4'"; }
has_v3_version() { print_page "$1" "$2" | grep -q '"etcdcluster":"3.7.0"'; }
has_line() { host_run "$1" cat "$2" | grep -qxF "$3"; }

# check_v3_default HOST: check that a new installation serves v3 on loopback, beside v2.
check_v3_default() {
  within 20 has_v3_version "$1" 2379
  is "127.0.0.1:2379 127.0.0.1:4001 127.0.0.1:7001" print_listeners "$1"
  [[ $(print_page "$1" 4001) = "etcd 0.4.6"* ]] || fail "port 4001 has another version"
  call_gateway "$1" 2379 kv/put "{\"key\":\"$(printf /greeting | base64)\",\"value\":\"$(printf hello | base64)\"}" >/dev/null
  host_run "$1" systemctl restart etcd
  is hello host_run "$1" etcdctl v3 get --print-value-only /greeting
}

# check_v3_cloud_config HOST: check that a cloud-config moves the listener, and that its hook follows v3 keys.
check_v3_cloud_config() {
  is 0 apply "$1" <<'END'
#cloud-config
coreos:
  etcd:
    name: v3
    v3-addr: 127.0.0.1:2479
  exec-watch:
    - name: servers
      api: v3
      key: /servers
      templates:
        - dest: /run/servers
          inline: |
            servers:{% for server in ls('/servers') %} {{ server.name }}={{ server.value }}{% endfor %}
      command: cp /run/servers /run/servers.loaded
END
  within 20 has_v3_version "$1" 2479
  is "127.0.0.1:2479 127.0.0.1:4001 127.0.0.1:7001" print_listeners "$1"
  within 30 is_active "$1" etcd-hooks
  host_run "$1" 'etcdctl set /servers/old 1 && etcdctl v3 put /servers/new 2' >/dev/null
  within 20 has_line "$1" /run/servers.loaded "servers: new=2"
  call_gateway "$1" 2479 kv/deleterange "{\"key\":\"$(printf /servers/new | base64)\"}" >/dev/null
  within 20 has_line "$1" /run/servers.loaded "servers:"
}
