# The blocks of the guides and of the other pages in tests/fixture/manual.py, for the cases of tests/system/run.
#
# shellcheck shell=bash

# guide_text PAGE/NAME [OLD=NEW]...: print the commands of a block, with the addresses of the hosts and these replacements.
guide_text() { tests/docs/block "$1" "10.0.0.=$HOSTS_NET.1" "${@:2}"; }

# guide HOST PAGE/NAME [OLD=NEW]...: run them in /root of a host, after those in GUIDE_SETUP. Check their output, and print it.
guide() {
  echo 'APT::Get::Assume-Yes "true";' >"$(host_disk "$1")/etc/apt/apt.conf.d/90yes"
  guide_text "${@:2}" --setup "cd /root; export DEBIAN_FRONTEND=noninteractive; ${GUIDE_SETUP-}" \
    --shell bash -c '. tests/system/hosts.sh; host_run "$@"' - "$1" bash
}
