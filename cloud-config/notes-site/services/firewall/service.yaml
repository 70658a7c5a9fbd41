packages: [nftables]
check: nft -c -f /etc/nftables.conf
# A reload replaces the rules atomically. A restart would leave the host without rules for a moment.
reload: nftables
# The unit has no process, so ask the kernel whether the rules are loaded.
health: nft list chain inet site input
