# The variables of the templates in tests/fleet/test_ansible.py and same.txt.
nothing: ~
enabled: yes
disabled: off
workers: 4
ratio: 0.5
mode: 0644
since: 2020-10-24
release: "1.10.2"
names: [web2, Web10, db, web2]
ports: {https: 443, http: 80, Admin: 8080}
users:
  - {name: bob, team: ops, admin: no, uid: 1002}
  - {name: Alice, team: dev, admin: yes, uid: 1001, shell: /bin/zsh}
  - {name: carol, team: Ops, admin: no, uid: 1003}
motd: |
  Welcome

  to this host
site:
  tls: {ciphers: [a, b], verify: true}
  routes: [{path: /, to: [w1, w2]}, [1, [2]], {}, []]
  quoted: ["", "y", "no", "1e3", "1.5", "012", "12:30", "2020-01-02", "a: b", "*", "it's", "é😀", "a\tb", " a", "http://a:1/"]
  note: This sentence is long enough to be folded at the eightieth column by the emitter of libyaml, and then some more.
