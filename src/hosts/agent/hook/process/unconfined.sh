#!/bin/sh
# Runs the quoted command line $2 in the transient unit $1, with the environment and the output of
# this script, and exits with its status.
#
# The unit reads a private script. systemd would expand $ in arguments, and show the environment to
# all users. The options --wait and --pipe of systemd-run are not used, because they need D-Bus.

# Keep the directory in $3 and the environment in $4, because a variable could hide one of the hook's.
set -- "$1" "$2" "/run/$1" "$(export -p)"
PATH=/usr/sbin:/usr/bin:/sbin:/bin:$PATH

# A killed launcher may have left its unit and its directory.
systemctl stop "$1" 2>/dev/null
rm -rf "$3"
mkdir -m 0700 "$3" || exit 126
trap 'rm -rf "$3"' EXIT
trap 'systemctl stop "$1"; exit 143' TERM

# The loop ends the unit if this script is killed.
cat >"$3/script" <<SCRIPT || exit 126
rm "$3/script"
exec >/proc/$$/fd/1 2>/proc/$$/fd/2
(while [ -e /proc/$$ ]; do sleep 1; done; kill 0) >/dev/null 2>&1 &
(
$4
exec $2
)
echo \$? >"$3/status"
SCRIPT

# Wait for a background job, because a foreground job would delay the trap.
systemd-run --quiet --collect --unit="$1" --description="prepare of an etcd hook" \
  --property=UnsetEnvironment=ETCDCTL_API \
  --property=Type=oneshot --property=TimeoutStopSec=4 --property=IgnoreSIGPIPE=no /bin/sh "$3/script" &
wait

# systemd-run also exits when systemd re-executes itself, as in an upgrade of libc. Only systemd's answer proves the unit's end.
until [ -s "$3/status" ]; do
  case $(systemctl show --property=ActiveState,Job "$1" 2>/dev/null) in
    *Job=[0-9]*) ;;
    *ActiveState=inactive* | *ActiveState=failed*) break ;;
  esac
  sleep 0.2
done

if [ ! -s "$3/status" ]; then
  echo "the command has not finished in its unit; see journalctl -u $1" >&2
  exit 126
fi
exit "$(cat "$3/status")"
