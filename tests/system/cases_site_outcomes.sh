# Scenarios of the case `site`: bad changes of CI that the cluster undoes. Each leaves both backends serving.
#
# shellcheck shell=bash

# site_move_balancer_template: let CI apply the template of nginx, from lb.yaml and nginx.j2. The original hook is kept in /root.
site_move_balancer_template() {
  local checkout
  checkout=$(host_disk h6)/root/fleet/site
  sed -n '/user www-data/,/command:/p' cloud-config/fleet-balancer.yaml | sed '$d' >"$checkout/nginx.j2"
  printf '%s\n' 'keys:' '  /config/lb:' '    nginx.conf: !file nginx.j2' >"$checkout/lb.yaml"

  site_change_balancer_rights grant
  site_ci 'etcdctl apply lb.yaml' >/dev/null

  host_run h6 'cd /etc/etcd && cp -p hooks.d/nginx.yaml /root && cat >draft && mv draft hooks.d/nginx.yaml' <<'END'
key: [/services/web, /config/lb]
strict: true
templates:
  - dest: /etc/nginx/nginx.conf
    source-key: /config/lb/nginx.conf
    check: [nginx, -t, -q, -c, "{{path}}"]
command: [systemctl, reload-or-restart, nginx]
wait: {min: 1, max: 1}
END
  within 60 site_ci 'etcdctl apply lb.yaml --wait'
}

site_restore_balancer_template() {
  host_run h6 mv /root/nginx.yaml /etc/etcd/hooks.d/
  within 60 site_ci 'etcdctl apply lb.yaml --wait 2>&1 | grep "no state hook watches"'
  site_change_balancer_rights revoke
}

# site_change_balancer_rights grant|revoke
site_change_balancer_rights() {
  site_as alice "etcdctl role $1 ci --path '/config/lb/*' --readwrite; etcdctl role $1 balancer --path '/config/lb/*' --read" >/dev/null
}

# site_shows_cause HOST TEXT: whether an administrator's client shows a text in the output of a host's last failure.
site_shows_cause() { site_as alice "etcdctl host show $1" | tee /dev/stderr | grep -F "$2"; }

# The balancer's hook has no rollout. Only an administrator may read the message of nginx.
scenario_site_balancer_typo() {
  local said cause='unknown directive "proxy_pas"'
  site_move_balancer_template
  site_start_load

  site_edit nginx.j2 s/proxy_pass/proxy_pas/
  said=$(print_failure 5 site_ci 'etcdctl apply lb.yaml --wait --undo-on-failure')
  says "$said" 'h6.*check' 'was undone'
  [[ $said != *"$cause"* ]] || fail "CI has read the output of the check: $said"
  within 30 site_shows_cause h6 "$cause"

  site_edit nginx.j2 s/proxy_pas/proxy_pass/
  is "" site_ci 'etcdctl diff lb.yaml'
  within 60 host_run h6 etcdctl hook status
  site_check_no_outage ""
  site_restore_balancer_template
}

# The job is killed before the service fails. The service's own message, from its journal, outlasts the undo.
scenario_site_killed_job() {
  local before applying
  site_wait_until_redundant
  before=$(site_page)
  site_start_load
  site_hold

  site_edit site.yaml 's/listen: .*/listen: 192.0.2.1/'
  site_ci 'echo $$ >/run/job.pid; exec etcdctl apply site.yaml --wait --undo-on-failure' &>/dev/null &
  applying=$!
  within 60 site_has_events down 1
  host_run h6 'xargs kill -KILL </run/job.pid'
  ! wait "$applying" || fail "the killed job has succeeded"
  site_proceed

  site_edit site.yaml 's/listen: .*/listen: 0.0.0.0/'
  within 120 site_ci 'etcdctl diff site.yaml'
  site_apply >/dev/null
  site_check_no_outage "$before"
  is 1 site_count_down
  within 30 site_shows_cause "$(site_first_down)" 'Cannot assign requested address'
}
