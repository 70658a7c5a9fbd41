# Scenarios of the case `site`: bad changes of CI that the cluster undoes. Each leaves both backends serving.
#
# shellcheck shell=bash

# site_change_balancer_rights grant|revoke: decide whether CI may apply balancer.yaml.
site_change_balancer_rights() {
  local prefix
  for prefix in hooks system; do site_as alice "etcdctl role $1 ci --path '/$prefix/balancer/*' --write" >/dev/null; done
}

# site_shows_cause HOST TEXT: whether an administrator's client shows a text in the output of a host's last failure.
site_shows_cause() { site_as alice "etcdctl host show $1" | tee /dev/stderr | grep -F "$2"; }

# The balancer's hook has no rollout. Only an administrator may read the message of nginx.
scenario_site_balancer_typo() { # optional
  local said cause='unknown directive "proxy_pas"'
  site_change_balancer_rights grant
  site_start_load

  site_edit balancer/nginx.conf.j2 s/proxy_pass/proxy_pas/
  said=$(print_failure 5 site_ci 'etcdctl apply balancer.yaml --wait --undo-on-failure')
  says "$said" 'h6.*check' 'was undone'
  [[ $said != *"$cause"* ]] || fail "CI has read the output of the check: $said"
  within 30 site_shows_cause h6 "$cause"

  site_edit balancer/nginx.conf.j2 s/proxy_pas/proxy_pass/
  is "" site_ci 'etcdctl diff balancer.yaml'
  within 60 host_run h6 etcdctl hook status
  site_check_no_outage ""
  site_change_balancer_rights revoke
}

# The job is killed before the service fails. The service's own message, from its journal, outlasts the undo.
scenario_site_killed_job() { # optional
  local before applying
  site_wait_until_redundant
  before=$(site_page)
  site_start_load
  site_hold

  site_edit values.yaml 's/listen: .*/listen: 192.0.2.1/'
  site_ci 'echo $$ >/run/job.pid; exec etcdctl apply values.yaml --wait --undo-on-failure' &>/dev/null &
  applying=$!
  within 60 site_has_events down 1
  host_run h6 'xargs kill -KILL </run/job.pid'
  ! wait "$applying" || fail "the killed job has succeeded"
  site_proceed

  site_edit values.yaml 's/listen: .*/listen: 0.0.0.0/'
  within 120 site_ci 'etcdctl diff values.yaml'
  site_apply >/dev/null
  site_check_no_outage "$before"
  is 1 site_count_down
  within 30 site_shows_cause "$(site_first_down)" 'Cannot assign requested address'
}
