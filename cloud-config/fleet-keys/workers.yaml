# The services of the hosts with `hooks-from: [/hooks/workers]`. Whoever may write either prefix is root on those hosts.
keys:
  /hooks/workers:
    web: !file web/hook.yaml
    job: !file job/hook.yaml
  /system/workers:
    web/vars.yml: !file web/vars.yml
    web/web.sh: !file web/web.sh.j2
    web/web.service: !file web/web.service.j2
    web/announce.conf: !file web/announce.conf.j2
    job/job.sh: !file job/job.sh.j2
    job/job.service: !file job/job.service.j2
