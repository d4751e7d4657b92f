# shellcheck shell=bash disable=SC2154
# A part of deploy/check: runs the clusters of the Helm chart and of the Compose files as processes, against a real etcd.
#
# A container is a process with its own host name, loopback address and directory. Its configuration, arguments and probes
# come from the files under test. Only paths and listen addresses are changed.

declare -A address=()
series=200

start_network() {
  ip link set lo up
  echo '127.0.0.1 localhost etcd alertmanager' >"$work/hosts"
  mount --bind "$work/hosts" /etc/hosts
  trap '[ $? = 0 ] || tail -n 30 "$work"/*.log >&2' EXIT
}

# eventually COMMAND...
eventually() {
  local end=$((SECONDS + 120))
  until "$@" >"$work/attempt" 2>&1; do
    [ $SECONDS -lt $end ] || fail "$*: $(cat "$work/attempt")"
    sleep 0.2
  done
}

# create_container NAME DNS-NAME...: the configuration is on standard input.
create_container() {
  address[$1]=127.0.1.$((${#address[@]} + 1))
  echo "${address[$1]} ${*:2}" >>"$work/hosts"
  mkdir -p "$work/$1/etc/m3dbnode"
  sed -E "s#/(etc|var)/#$work/$1&#; s/0\.0\.0\.0|\[::\]/${address[$1]}/" >"$work/$1/etc/m3dbnode/m3dbnode.yml"
}

# m3ring_in NAME ARGUMENT...
m3ring_in() {
  local name=$1 listen=(--http.listen "${address[$1]}:7201" --metrics.listen "${address[$1]}:7203")
  shift
  # shellcheck disable=SC2016 # The inner shell expands them.
  timeout 600 unshare --uts sh -c 'hostname "$0" && exec "$@"' "$name" "$program" "${@/#\/etc\//$work/$name/etc/}" "${listen[@]}"
}

# write_series NAME [QUERY-STRING]
write_series() {
  seq $series | sed 's/.*/moved{n="&"} 1/' | curl -sS --fail-with-body --data-binary @- "http://${address[$1]}:7201/api/v1/import/prometheus${2:-}"
}

has_all_series() {
  curl -sS "http://${address[$1]}:7201/api/v1/query" -H 'M3-Read-Consistency-Level: majority' -d 'query=count(last_over_time(moved[1h]))' |
    jq -e "., .data.result[0].value[1] == \"$series\""
}

# has_members NAME IDS: whether exactly these instances have shards, all of them available.
has_members() {
  curl -sS "http://${address[$1]}:7201/api/v1/services/m3db/placement" | jq -e --arg ids "$2" '.placement.instances |
    map_values([.shards[].state] | unique) | ., (keys | join(" ")) == $ids and all(. == ["AVAILABLE"])'
}

start_alertmanager() {
  prometheus-alertmanager --config.file deploy/docker/alertmanager.yml --storage.path "$work/alertmanager" \
    --web.listen-address 127.0.0.1:9093 --cluster.listen-address= >"$work/alertmanager.log" 2>&1 &
}

# always_firing ALERT: a rule file.
always_firing() { echo "groups: [{name: $1, interval: 2s, rules: [{alert: $1, expr: vector(1)}]}]"; }

# has_alert NAME [CONDITION]: whether the Alertmanager has it.
has_alert() {
  curl -fsS http://127.0.0.1:9093/api/v2/alerts | jq -e "., any(.labels.alertname == \"$1\" and (${2:-true}))"
}

has_recorded_series() {
  curl -fsS http://m3ring:7201/api/v1/query -d query=job:up:avg | jq -e '., .data.result[0].value[1] == "1"'
}

compose_evaluates_rules() {
  local file=deploy/docker/compose.yaml from to
  start_network
  start_alertmanager
  promtool check config --syntax-only deploy/docker/prometheus.yml >"$work/promtool" || fail "$(cat "$work/promtool")"
  create_container m3ring m3ring <"deploy/docker/$(yq -r '.services.m3ring.volumes[1] | split(":")[0]' $file)"
  IFS=: read -r from to _ < <(yq -r '.services.m3ring.volumes[2]' $file)
  cp -r "deploy/docker/$from" "$work/m3ring$to"
  m3ring_in m3ring -f /etc/m3dbnode/m3dbnode.yml >"$work/m3ring.log" 2>&1 &

  eventually curl -fsS http://m3ring:7201/api/v1/import/prometheus -d "up{job=\"a\"} 1 $(($(date +%s) - 60))000"
  eventually has_recorded_series
  eventually has_alert Watchdog '.generatorURL | startswith("http://localhost:7201/")'
  ok "the Compose node records a series, and its alert reaches Alertmanager"
}

# create_member NAME: a node of the Compose cluster, with its configuration, its web configuration and the certificate.
create_member() {
  local from to
  create_container "$1" "$1" <"deploy/docker/$(jq -r ".$1.volumes[1] | split(\":\")[0]" "$work/services.json")"
  IFS=: read -r from to _ < <(jq -r ".$1.volumes[2]" "$work/services.json")
  sed "s#/etc/#$work/$1&#" "deploy/docker/$from" >"$work/$1$to"
  IFS=: read -r from to _ < <(jq -r ".$1.volumes[3]" "$work/services.json")
  ln -s "$work/$from" "$work/$1$to"
}

compose_runs_a_cluster() {
  local file=deploy/docker/cluster.yaml name words commands=0
  start_network
  yq .services $file >"$work/services.json"
  mapfile -t words < <(jq -r --arg dir "$work/certificate" '.certificate.command[] | sub("^/var/lib/m3db$"; $dir)' "$work/services.json")
  "$program" "${words[@]}" >/dev/null
  mapfile -t words < <(jq -r --arg work "$work" '.etcd.command[] | sub("^/etcd$"; "\($work)/etcd") |
    sub("^/etc/cluster"; "\($work)/certificate")' "$work/services.json")
  "${words[@]}" >"$work/etcd.log" 2>&1 &
  for name in a b c d; do
    grep -qF "\"$name:7203\"" deploy/docker/cluster-prometheus.yml || fail "Prometheus does not scrape $name"
    create_member $name
    ID=$(jq -r ".$name.environment.ID" "$work/services.json") m3ring_in $name -f /etc/m3dbnode/m3dbnode.yml >"$work/$name.log" 2>&1 &
  done
  mapfile -t words < <(jq -r '.create.command[]' "$work/services.json")
  M3RING_URL=$(jq -r .create.environment.M3RING_URL "$work/services.json") eventually "$program" "${words[@]}"
  eventually has_members a "a b c"
  eventually write_series a
  [ "$(curl -s -o /dev/null -w '%{http_code}' -X DELETE http://a:7201/api/v1/services/m3db/placement)" = 403 ] ||
    fail "another container can delete the placement"
  ! etcdctl --endpoints https://etcd:2379 --cacert "$work/certificate/cluster.pem" --command-timeout 1s get a >"$work/attempt" 2>&1 ||
    fail "etcd needs no certificate"
  eventually m3ring_in d health
  while read -ra words; do
    m3ring_in "${words[@]}" >>"$work/commands.log" 2>&1 </dev/null || fail "the header's command ${words[*]}"
    case "${words[*]}" in
      *--dry-run | *remove*) eventually has_members b "a b c" ;;
      *) eventually has_members b "a b c d" ;;
    esac
    eventually has_all_series c
    commands=$((commands + 1))
  done < <(sed -n "s|^#   docker compose -f $file exec \(.*\) /m3ring|\1|p" $file)
  [ $commands = 4 ] || fail "the header of $file has $commands commands for nodes"
  ok "the Compose cluster starts, and the commands in its header add and remove the fourth node"
}

has_windows_of_the_tier() {
  write_series a
  curl -sS "http://${address[b]}:7201/api/v1/status/cluster" | jq -e '.data.downsampling | ., .side == "tier" and (.leader | IN("g", "h"))' &&
    curl -sS "http://${address[c]}:7201/api/v1/query" -H 'M3-Metrics-Type: aggregated' -H 'M3-Storage-Policy: 10s:48h' \
      -d "query=count(timestamp(moved) > $1)" | jq -e "., .data.result[0].value[1] == \"$series\""
}

# Continues compose_runs_a_cluster.
compose_runs_a_tier() {
  local file=deploy/docker/aggregators.yaml name words command
  yq .services $file >"$work/services.json"
  for name in g h; do
    grep -qF "\"$name:7203\"" deploy/docker/aggregators-targets.yml || fail "Prometheus does not scrape $name"
    create_member $name
    mapfile -t words < <(jq -r ".$name.command[]" "$work/services.json")
    ID=$(jq -r ".$name.environment.ID" "$work/services.json") m3ring_in $name "${words[@]/0.0.0.0/${address[$name]}}" >"$work/$name.log" 2>&1 &
  done
  mapfile -t words < <(jq -r '.["create-tier"].command[]' "$work/services.json")
  M3RING_URL=$(jq -r '.["create-tier"].environment.M3RING_URL' "$work/services.json") eventually "$program" "${words[@]}"
  command=$(sed -n 's|^#        http://localhost|curl -sS --fail-with-body --connect-to ::a: http://localhost|p; s|^#        ||p' $file)
  sh -c "${command:?the header of $file creates no namespace}" >"$work/attempt" 2>&1 || fail "$command: $(cat "$work/attempt")"
  # A window that ends this late has begun after the switch.
  eventually has_windows_of_the_tier $(($(date +%s) + 20))
  eventually m3ring_in a cluster status
  eventually curl -fsS http://g:6001/status
  ok "the Compose tier takes over, and its windows reach the storage nodes"
}

# sees_both SITE WARNS [CURL-OPTION...]: whether a query returns the series of both sites once, with or without a warning.
sees_both() {
  curl -sS "http://${address[$1]}:7201/api/v1/query" -d 'query=count by (dc) (last_over_time(moved[1h]))' "${@:3}" |
    jq -e "., [.data.result[].value[1]] == [\"$series\", \"$series\"] and has(\"warnings\") == $2"
}

compose_runs_two_sites() {
  local file=deploy/docker/sites.yaml name variables metric
  start_network
  yq .services $file >"$work/services.json"
  for name in eu us; do
    grep -qF "\"$name:7203\"" deploy/docker/sites-prometheus.yml || fail "Prometheus does not scrape $name"
    create_container $name $name <"deploy/docker/$(jq -r ".$name.volumes[1] | split(\":\")[0]" "$work/services.json")"
  done
  for name in eu us; do
    mapfile -t variables < <(jq -r ".$name.environment | to_entries[] | .key + \"=\" + .value" "$work/services.json")
    env "${variables[@]}" "$program" -f "$work/$name/etc/m3dbnode/m3dbnode.yml" \
      --http.listen "${address[$name]}:7201" --metrics.listen "${address[$name]}:7203" >"$work/$name.log" 2>&1 &
    eventually write_series $name "?extra_label=dc=$name"
  done
  for name in eu us; do eventually sees_both $name false; done
  for name in eu us; do eventually sees_both $name false -H 'M3-Fanout: none'; done
  eventually m3ring_in eu sites
  curl -fsS http://eu:7203/metrics >"$work/metrics"
  for metric in $(grep -ohE 'm3ring_(remote|forwarding)_[a-z_]+' deploy/alerts/m3ring.yml deploy/grafana/*.json | sort -u); do
    grep -q "^$metric{" "$work/metrics" || fail "an alert or a dashboard uses $metric, which a site does not have"
  done
  # The last job is the site us.
  kill $!
  eventually sees_both eu true
  ! m3ring_in eu sites >"$work/attempt" 2>&1 || fail "m3ring sites shows no problem: $(cat "$work/attempt")"
  ok "the Compose sites query each other, and one returns the series of both while the other is down"
}

# An etcd that requires a client certificate and a password, and the secrets for it.
start_secured_etcd() {
  local tls=$work/secrets/etcd-tls new=(req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1) command
  mkdir -p "$tls" "$work/secrets/etcd-user"
  echo -n sesame >"$work/secrets/etcd-user/word"
  openssl "${new[@]}" -subj /CN=ca -keyout "$work/ca.key" -out "$tls/ca.crt" 2>"$work/openssl.log"
  openssl "${new[@]}" -subj /CN=etcd -keyout "$tls/tls.key" -out "$tls/tls.crt" -CA "$tls/ca.crt" -CAkey "$work/ca.key" \
    -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:etcd,IP:127.0.0.1 2>"$work/openssl.log"
  etcd --data-dir "$work/etcd" --listen-client-urls https://127.0.0.1:2379 --advertise-client-urls https://etcd:2379 --bcrypt-cost 4 \
    --cert-file "$tls/tls.crt" --key-file "$tls/tls.key" --trusted-ca-file "$tls/ca.crt" --client-cert-auth >"$work/etcd.log" 2>&1 &
  for command in 'user add root:sesame' 'user grant-role root root' 'auth enable'; do
    # shellcheck disable=SC2086 # Several words.
    eventually etcdctl --endpoints https://etcd:2379 --cacert "$tls/ca.crt" --cert "$tls/tls.crt" --key "$tls/tls.key" $command
  done
}

# render REPLICAS: the release, as one object with a key for each kind.
render() {
  helm template one deploy/helm/m3ring -n shop --set "cluster.enabled=true,cluster.replicas=$1" --set-json 'cluster.etcd={
    "endpoints": ["etcd:2379"], "caSecret": "etcd-tls", "clientSecret": "etcd-tls",
    "username": "root", "passwordSecret": "etcd-user", "passwordKey": "word"}' 2>"$work/helm.log" |
    yq -s 'map(values) | INDEX(.kind)' >"$work/release.json"
}

rendered() { jq -r "$1" "$work/release.json"; }

start_pod() {
  local pod=one-m3ring-$1 domain from to
  domain=$(rendered .StatefulSet.spec.serviceName).shop.svc
  create_container "$pod" "$pod.$domain" "$domain" < <(rendered '.ConfigMap.data["m3dbnode.yml"]')
  while read -r from to; do
    install -D "$work/secrets/$from" "$work/$pod$to"
  done < <(rendered '.StatefulSet.spec.template.spec | (.containers[0].volumeMounts | INDEX(.name)) as $mounts | .volumes[] |
    $mounts[.name].mountPath as $dir | .projected.sources[]?.secret | .name as $name | .items[] | "\($name)/\(.key) \($dir)/\(.path)"')
  run_node "$pod"
}

run_node() {
  local pod=$1 words
  mapfile -t words < <(rendered '.StatefulSet.spec.template.spec.containers[0].args[]')
  m3ring_in "$pod" "${words[@]}" >"$work/$pod.log" 2>&1 &
}

# probe startup|readiness ORDINAL
probe() {
  local words path
  path=$(rendered ".StatefulSet.spec.template.spec.containers[0].$1Probe.httpGet.path | values")
  if [ -n "$path" ]; then
    curl -sS --fail-with-body "http://${address[one-m3ring-$2]}:7201$path"
    return
  fi
  mapfile -t words < <(rendered ".StatefulSet.spec.template.spec.containers[0].$1Probe.exec.command[1:][]")
  m3ring_in "one-m3ring-$2" "${words[@]}"
}

is_unready() { ! probe readiness "$1"; }

rejects_writes() { ! curl -fsS "http://${address[$1]}:7201/ready"; }

# stop_pod ORDINAL
stop_pod() {
  local pid
  pid=$(ss -Hltnp src "${address[one-m3ring-$1]}:9000" | sed -n '1s/.*pid=\([0-9]*\).*/\1/p')
  kill "$pid"
  eventually test ! -e "/proc/$pid"
}

run_job() {
  local words job='.Job.spec.template.spec.containers[0]'
  mapfile -t words < <(rendered "$job.args[]")
  eventually env "$(rendered "$job.env[] | .name + \"=\" + .value")" "$program" "${words[@]}"
}

chart_runs_a_cluster() {
  local ordinal first=one-m3ring-0 three="one-m3ring-0 one-m3ring-1 one-m3ring-2" pod job fourth
  start_network
  start_secured_etcd
  render 3
  # An upgrade keeps this secret, since Helm looks it up.
  rendered '.Secret.data["web.yml"] | @base64d' | install -D /dev/stdin "$work/secrets/one-m3ring-web/web.yml"
  for ordinal in 0 1 2; do start_pod $ordinal; done
  for ordinal in 0 1 2; do eventually probe startup $ordinal; done
  is_unready 0 >"$work/attempt" 2>&1 || fail "a pod is ready without a placement"
  run_job
  for ordinal in 0 1 2; do eventually probe readiness $ordinal; done
  eventually write_series $first

  pod=$(rendered .StatefulSet.spec.template) job=$(rendered .Job.metadata.name)
  render 4
  [ "$(rendered .StatefulSet.spec.template)" = "$pod" ] || fail "scaling up restarts the pods"
  [ "$(rendered .Job.metadata.name)" != "$job" ] || fail "scaling up changes the job, which Kubernetes rejects"
  start_pod 3
  eventually probe startup 3
  run_job
  has_members $first "$three" >"$work/attempt" || fail "the second job has changed the placement: $(cat "$work/attempt")"
  is_unready 3 >"$work/attempt" 2>&1 || fail "a pod is ready before it is added"

  fourth=$(grep -o 'm3ring placement add [^` ]*' docs/install.md | sed 's/.* //; s/m3ring-/one-&/g; s/NAMESPACE/shop/')
  # The node reads the new name from its hosts file within seconds.
  eventually m3ring_in $first placement add "$fourth" --dry-run -f /etc/m3dbnode/m3dbnode.yml
  m3ring_in $first placement add "$fourth" -f /etc/m3dbnode/m3dbnode.yml >"$work/add.log" 2>&1 || fail "placement add $fourth"
  eventually has_members $first "$three one-m3ring-3"
  eventually probe readiness 3
  eventually has_all_series one-m3ring-3
  ok "the chart's pods and job form a cluster on a secured etcd, and a fourth pod joins as the manual says"

  for ordinal in 1 2; do stop_pod $ordinal; done
  eventually rejects_writes $first
  probe readiness 0 >"$work/attempt" 2>&1 || fail "a pod is unready without a quorum: $(cat "$work/attempt")"
  stop_pod 0
  run_node $first
  eventually curl -fsS "http://${address[$first]}:7201/ready?writes=false"
  is_unready 0 >"$work/attempt" 2>&1 || fail "a pod that has never had a quorum is ready, so an update would go on"
  for ordinal in 1 2; do run_node one-m3ring-$ordinal; done
  eventually probe readiness 0
  ok "the chart's pods become ready with a quorum, and stay ready for queries without one"
}
