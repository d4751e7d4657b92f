# Completion for m3ring. Load it with: m3ring completion fish | source

function __m3ring_words
  switch "$argv[1]"
    # TABLE
    case '*'; return 1
  end
end

function __m3ring_next
  set -l words (commandline -opc)
  set -l typed m3ring

  for word in $words[2..]
    __m3ring_words "$typed $word" >/dev/null; and set typed "$typed $word"
  end
  __m3ring_words $words[-1]; or __m3ring_words $typed
end

# Files are offered only if no word matches, as in the other shells.
function __m3ring_has_word
  set -l current (commandline -ct)
  __m3ring_next | string match -rv -- '^(-|$)' | string match -q -- "$current*"
end

complete -c m3ring -f -n __m3ring_has_word
complete -c m3ring -a '(__m3ring_next)'
