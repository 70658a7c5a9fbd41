# The IPv4 networks that may reach SSH and the cluster. They must contain your laptop, CI, and the hosts that you add later.
trusted_networks: [10.0.0.0/24]

# Each administrator's name and user ID. Never reuse an ID, because a removed administrator's account and files stay.
admins:
  alice: 2001
  bob: 2002

# The address of PostgreSQL and Redis.
db_host: "{{ hostvars[groups['db'][0]].ansible_host }}"

# The PostgreSQL role with which the application logs in. It must be a key of the secret db_passwords.
db_user: notes_a
