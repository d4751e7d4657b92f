# shellcheck shell=bash disable=SC2154 # The scripts set the variables.
# What perf/cluster and perf/downsampling share. They set bin, out, data, part, port, cpus and patience, and declare the
# maps pids and offsets, whose keys are the names of processes.

fail() { echo "perf/${0##*/}: $*" >&2; exit 1; }
now_ms() { echo $((${EPOCHREALTIME/./} / 1000)); }
# calc EXPRESSION; divide A B, which is empty if one of them is missing.
calc() { awk "BEGIN { printf \"%.6f\", $1 }"; }
divide() { awk -v a="$1" -v b="$2" 'BEGIN { if (a != "" && b > 0) printf "%.6f", a / b }'; }
get() { curl -fsS --noproxy '*' --max-time "$patience" "$@"; }
# address PROCESS [N]: its first port, or the Nth after that.
address() { echo "127.0.0.1:$((port + ${offsets[$1]} + ${2:-0}))"; }
# metric PROCESS FAMILY: the sum of its samples.
metric() { get "$(address "$1" 1)/metrics" | awk -v family="$2" '$1 ~ "^" family "($|[{])" { sum += $NF } END { printf "%.15g", sum }'; }

wait_for() {
  local deadline=$((SECONDS + patience)) name
  until "$@" >/dev/null 2>&1; do
    for name in "${!pids[@]}"; do [ -e "/proc/${pids[$name]}" ] || fail "$name has ended: see $out/$name.log"; done
    [ "$SECONDS" -lt "$deadline" ] || fail "not within $patience s: $*"
    sleep "${pause:-0.1}"
  done
}

# run PROCESS CPU COMMAND...
run() {
  taskset -c "$(($2 % cpus))" "${@:3}" >>"$out/$1.log" 2>&1 &
  pids[$1]=$!
}

end() {
  local name
  for name in "$@"; do
    { kill -9 "${pids[$name]}" && wait "${pids[$name]}"; } 2>/dev/null || true
    unset "pids[$name]"
  done
}

# last FIELD: of the last record.
last() { tail -n 1 "$out/records.jsonl" | sed -n "s/.*\"$1\":\([0-9.]*\).*/\1/p"; }
generate() { "$bin/m3-perf" "$@" --section "$part" --out "$out/records.jsonl" --cpu "$((cpus - 1))"; }
show() { awk -v x="$1" 'BEGIN { if (x == "") print "-"; else printf (x >= 100 ? "%.0f" : x >= 1 ? "%.2f" : "%.3f"), x }'; }

# start_etcd [PROCESS]
start_etcd() {
  local name=${1:-etcd.0} client member
  client=http://$(address "$name") member=http://$(address "$name" 1)
  run "$name" 3 etcd --data-dir "$data/$name" --listen-client-urls "$client" --advertise-client-urls "$client" \
    --listen-peer-urls "$member" --initial-advertise-peer-urls "$member" --initial-cluster "default=$member"
  wait_for get "$client/health"
}

# require_ports COUNT: whoever listens there would be taken for one of ours, and be written to.
require_ports() {
  local number sockets
  sockets=$(cat /proc/net/tcp{,6} 2>/dev/null || true)
  for number in $(seq "$port" "$((port + $1 - 1))"); do
    ! grep -q "$(printf ':%04X 0*:0000 0A' "$number")" <<<"$sockets" || fail "port $number is in use: set PERF_PORT"
  done
}
