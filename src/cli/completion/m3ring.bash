# shellcheck shell=bash
# Completion for m3ring. Load it with: source <(m3ring completion bash)

_m3ring_words() {
  case $1 in
    # TABLE
    *) return 1 ;;
  esac
}

_m3ring() {
  local typed=m3ring word next
  local current=${COMP_WORDS[COMP_CWORD]}
  local previous=${COMP_WORDS[COMP_CWORD - 1]}
  # Bash splits --flag=value into three words.
  [ "$previous" != = ] || previous=${COMP_WORDS[COMP_CWORD - 2]}

  for word in "${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
    if _m3ring_words "$typed $word" >/dev/null; then typed+=" $word"; fi
  done
  next=$(_m3ring_words "$previous" || _m3ring_words "$typed")

  if [[ $current = -* ]]; then
    mapfile -t COMPREPLY < <(compgen -W "$next" -- "$current")
  else
    mapfile -t COMPREPLY < <(compgen -W "$next" -X '-*' -- "$current")
  fi
}

complete -o default -F _m3ring m3ring
