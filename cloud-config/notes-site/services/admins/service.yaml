packages: [openssh-server, sudo]
# SSH stops accepting passwords, so refuse an administrator without a valid key.
check: |
  visudo -c
  sshd -t
  for name in {{ admins | join(' ') }}; do ssh-keygen -lf /etc/ssh/authorized_keys/$name; done
# sshd is an alias of Debian's ssh.service. A reload keeps open sessions.
reload: sshd
files:
  /etc/sudoers.d/admins: {mode: "0440"}
