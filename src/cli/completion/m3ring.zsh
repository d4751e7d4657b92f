#compdef m3ring
# Completion for m3ring. After compinit, load it with: source <(m3ring completion zsh)

_m3ring_words() {
  case $1 in
    # TABLE
    *) return 1 ;;
  esac
}

_m3ring() {
  local typed=m3ring word
  local -a next

  for word in ${words[2,CURRENT-1]}; do
    if _m3ring_words "$typed $word" >/dev/null; then typed+=" $word"; fi
  done
  next=($(_m3ring_words "${words[CURRENT-1]}" || _m3ring_words "$typed"))

  [[ $PREFIX = -* ]] || next=(${next:#-*})
  compadd -a next || _files
}

if [[ ${funcstack[1]} = _m3ring ]]; then _m3ring; else compdef _m3ring m3ring; fi
