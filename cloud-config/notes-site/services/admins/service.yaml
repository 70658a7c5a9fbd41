packages: [openssh-server, sudo]
# SSH stops accepting passwords, so refuse an administrator without a valid key.
# The check also runs when a host leaves the site, and must then pass without this service's files.
check: |
  visudo -c
  sshd -t
  test -e /etc/ssh/sshd_config.d/10-admins.conf || exit 0
  for name in {{ admins | join(' ') }}; do ssh-keygen -lf /etc/ssh/authorized_keys/$name; done
# sshd is an alias of Debian's ssh.service. A reload keeps open sessions.
reload: sshd
files:
  /etc/sudoers.d/admins: {mode: "0440"}
