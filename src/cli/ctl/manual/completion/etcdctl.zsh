#compdef etcdctl
# Completion of etcdctl for zsh. The program itself lists the choices.

_etcdctl() {
  local program=${(Q)words[1]}
  local -a lines choices
  whence -p -- $program >/dev/null || program=etcdctl
  lines=(${(f)"$($program completion zsh --for -- "${(@Q)words[2,CURRENT-1]}" "$PREFIX" 2>/dev/null)"})

  # In --flag=value, complete only the value.
  compset -P 1 '-*='

  case $lines[1] in
    words)
      choices=(${${lines[2,-1]%$'\t'}/$'\t'/:})
      _describe argument choices
      ;;
    directories) _files -/ ;;
    *) _files ;;
  esac
}

# The file is either loaded from fpath at the first Tab, or sourced.
if [[ $funcstack[1] == _etcdctl ]]; then
  _etcdctl "$@"
else
  compdef _etcdctl etcdctl
fi
