key: /config/app
once: true
command: ["true"]
rollout: {at-once: 1}
