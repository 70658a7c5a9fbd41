# The services of the hosts with `hooks-from: [/hooks/balancer]`. Whoever may write either prefix is root on those hosts.
keys:
  /hooks/balancer:
    nginx: !file balancer/hook.yaml
  /system/balancer:
    vars.yml: !file balancer/vars.yml
    nginx.conf: !file balancer/nginx.conf.j2
