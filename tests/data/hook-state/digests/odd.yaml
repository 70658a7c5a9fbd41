# This hook has each kind of escape, and each warning that is part of a hook's identity.
key: /config/%H
recursive: false
templates:
  - dest: "/mnt/it's \"gr\u00fc\u00df\" \\ e\u0301.conf"
    inline: |
      text
      mode: 0600
environment: {TEXT: "' \" \\ \t \r \n \e \x7f \u00a0 \u00fc e\u0301 \u200b \u65e5 \U0001F600"}
on-failure: stop
rollout: {at-once: 1}
show-output: none
strict: true
wait: {min: 0.0005}
command: |
  exit 0
  user: nobody
