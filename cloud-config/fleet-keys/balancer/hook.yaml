# nginx follows the web services that the workers announce. docs/rollouts/balancers.md explains this hook, and has one for HAProxy.
key: [/services/web, /system/balancer]
vars: [/system/balancer/vars.yml]
templates:
  - dest: /etc/nginx/nginx.conf
    source-key: /system/balancer/nginx.conf
    mode: "0644"
    check: [nginx, -t, -q, -c, "{{path}}"]
# The hook waits until nginx has loaded the file. If nginx rejects it, the last good file returns.
command: [systemctl, reload-or-restart, nginx]
on-failure: rollback
# Keep this short, because each restart of a backend waits for this hook.
wait: {min: 1, max: 1}
