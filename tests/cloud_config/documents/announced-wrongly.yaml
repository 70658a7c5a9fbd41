#cloud-config
coreos:
  announce:
    - web.service
    - {value: x}
    - {unit: a.service}
    - {unit: ../b.service, value: x}
    - {unit: c.socket, value: x}
    - {unit: a, value: x}
    - {unit: d, value: {host: 10.0.0.1}}
    - {unit: e, value: x, chek: "true"}
    - {unit: f, value: x, ttl: 1500ms}
    - {unit: g, value: x, api: 3}
    - {unit: h, value: x, check: "true", check-failures: 0}
    - {unit: i, value: x, check-timeout: 5}
    - {unit: j, value: x, check: }
write_files:
  - path: /etc/etcd/announce.d/web.conf
    content: |
      # The address.
      ETCD_ANNOUNCE_VALUE=10.0.0.5:8080  # web
#> apply 1
#> validate 1
#> 4: error: must be a mapping
#> 5: error: needs unit
#> 6: error: needs value
#> 7: error: expected a service
#> 8: error: expected a service
#> 9: error: announced on line 6 already
#> 10: error: put JSON or a command in quotes
#> 11: error: did you mean check?
#> 12: error: expected a whole number of seconds
#> 13: error: expected v2 or v3
#> 14: error: checks from 1 to 1000
#> 15: warning: no effect without check
#> 16: error: check in coreos.announce is empty
#> 18: warning: ETCD_ANNOUNCE_VALUE includes the #
