# Each worker is a candidate for a job that runs on one host at a time.
key: /system/workers/job
templates:
  - dest: /opt/bin/job
    source-key: /system/workers/job/job.sh
    mode: "0755"
    create-dirs: true
  - dest: /etc/systemd/system/job.service
    source-key: /system/workers/job/job.service
# The job affects no announced service.
services: []
command: systemctl enable job && systemctl restart job
on-failure: rollback
rollout: {at-once: 1}
