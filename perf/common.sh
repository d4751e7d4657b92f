# shellcheck shell=bash disable=SC2154 # The scripts set the variables.
# What perf/cluster, downsampling, realtime, scraping and sites share. They set bin, out, data, part, port, cpus and patience, and
# declare the maps pids and offsets, whose keys are the names of processes.

fail() { echo "perf/${0##*/}: $*" >&2; exit 1; }
now_ms() { echo $((${EPOCHREALTIME/./} / 1000)); }
# calc EXPRESSION; divide A B, which is empty if one of them is missing.
calc() { awk "BEGIN { printf \"%.6f\", $1 }"; }
divide() { awk -v a="$1" -v b="$2" 'BEGIN { if (a != "" && b > 0) printf "%.6f", a / b }'; }
get() { curl -fsS --noproxy '*' --max-time "$patience" "$@"; }
# allot PROCESS: gives it five ports.
allot() { offsets[$1]=$((5 * ${#offsets[@]})); }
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

# choose_workload SERIES: sets series, every and workload. A capture has its own interval, which must be 5 s.
choose_workload() {
  local each
  series=${PERF_SERIES:-$1} every=${PERF_EVERY:-10000}
  workload=(--series "$series" --every "$every")
  [ -n "$replay" ] || return 0
  generate bounds --replay "$replay" --warm 1 --rounds 9
  each=$(last series)
  workload=(--replay "$replay" --targets "$(((series + each - 1) / each))")
  series=$((workload[3] * each)) every=5000
}

# Prints each process with the seconds of its CPU clock; /proc counts only hundredths.
cpu_clocks() {
  local name
  for name in "${!pids[@]}"; do [[ $name = *.load ]] || echo "$name ${pids[$name]}"; done | python3 -c 'import sys, time
for name, pid in map(str.split, sys.stdin): print(name, time.clock_gettime(~int(pid) << 3 | 2))'
}

sleep_until() { sleep "$(calc "$(($1 > $(now_ms) ? $1 - $(now_ms) : 0)) / 1000")"; }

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
