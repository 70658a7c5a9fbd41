#!/bin/sh
# The systemctl of maintainer scripts. It records the units that a new package would start, skips the restarts that
# the turn makes later, and passes all else on.
#
# Only the installation has it in its PATH. Unlike a policy-rc.d, it thus affects no other run of dpkg, and needs no cleanup.
set -uf

directory=${0%/bin/systemctl}
systemctl=$directory/systemctl
verb='' units='' is_now=''

for word; do
  case $word in
    --user | --global | --machine* | -M* | --root*) exec "$systemctl" "$@" ;;
    --now) is_now=1 ;;
    -*) ;;
    *) if [ -z "$verb" ]; then verb=$word; else units="$units $word"; fi ;;
  esac
done

# The host is still in its balancers, so remove the service's running units from any kind of restart.
case $verb in
  *restart)
    units=''
    for word; do
      shift
      if grep -qxF -e "$word" -e "$word.service" "$directory/deferred" && "$systemctl" is-active --quiet -- "$word"; then
        echo "$word" >>"$directory/skipped"
        continue
      fi
      set -- "$@" "$word"
      case $word in -* | "$verb") ;; *) units="$units $word" ;; esac
    done
    [ -n "$units" ] || exit 0
    ;;
esac

case $verb in
  start | restart | reload-or-restart) ;;
  enable) [ -n "$is_now" ] || exec "$systemctl" "$@" ;;
  *) exec "$systemctl" "$@" ;;
esac
if grep -qxF -- "${DPKG_MAINTSCRIPT_PACKAGE-}" "$directory/installed"; then
  exec "$systemctl" "$@"
fi

if [ "$verb" = enable ]; then
  # shellcheck disable=SC2086
  "$systemctl" enable -- $units || exit
  verb=start
fi

status=0
for unit in $units; do
  case $unit in
    *.service | *.socket | *.timer | *.path | *.target | *.mount | *.automount | *.swap) ;;
    *) unit=$unit.service ;;
  esac

  # A new package may restart the daemon of another one, as a module does.
  if ! grep -qxF -- "$unit" "$directory/running" && ! "$systemctl" is-active --quiet -- "$unit"; then
    printf '%s\n' "$unit" >>"$directory/held"
    # A script may have cleared its environment. Sync, because dpkg does not run a finished script again.
    for package in ${DPKG_MAINTSCRIPT_PACKAGE:-$(cat "$directory/missing")}; do
      printf '%s\n' "$unit" >>"$directory/owed/$package"
      sync "$directory/owed/$package" "$directory/owed"
    done
    [ -e "$directory/released" ] || continue
  fi
  "$systemctl" "$verb" -- "$unit" || status=$?
done
exit $status
