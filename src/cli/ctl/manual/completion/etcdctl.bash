# Completion of etcdctl for bash. The program itself lists the choices.

_etcdctl() {
  local program=$1 current=$2 line=${COMP_LINE:0:COMP_POINT} words=() part kind word
  type -P -- "$program" >/dev/null || program=etcdctl

  # Join the parts into which bash splits a word at = and :, and cut the last one at the cursor.
  for part in "${COMP_WORDS[@]:0:COMP_CWORD+1}"; do
    if [[ ${#words[@]} == 0 || $line == [[:space:]]* ]]; then
      words+=('')
      line=${line#"${line%%[![:space:]]*}"}
    fi
    words[${#words[@]} - 1]+=${line:0:${#part}}
    line=${line:${#part}}
  done

  COMPREPLY=()
  {
    read -r kind
    while read -r word _; do
      [[ $word != "$current"* ]] || COMPREPLY+=("$word")
    done
  } < <("$program" completion bash --for -- "${words[@]:1}" 2>/dev/null)

  if [[ $kind == directories ]]; then
    compopt -o dirnames
  elif [[ $kind != words || $3 == *[\<\>] ]]; then
    COMPREPLY=()
    compopt -o bashdefault -o default
  fi
}

complete -F _etcdctl etcdctl
