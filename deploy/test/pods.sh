# shellcheck shell=bash disable=SC2154
# A part of deploy/check: runs the chart's cluster with its own etcd, coordinators, aggregators, users and TLS, as processes.
#
# As in clusters.sh, only paths and listen addresses are changed. Files, variables and DNS names come from the rendered objects.

declare -A workload_of=()

# render_roles HELM-OPTION...
render_roles() {
  helm template one deploy/helm/m3ring -n shop -f deploy/test/values/cluster.yaml "$@" 2>"$work/helm.log" |
    yq -s 'map(values)' | jq --slurpfile secrets "$work/secrets.json" --arg rules "$(always_firing Existing)" \
    '. + $secrets + [{kind: "ConfigMap", metadata: {name: "team-rules"}, data: {"rules.yml": $rules}}]' >"$work/objects.json"
}

# The secrets that values/cluster.yaml names, with the names in the certificates that the chart's README asks for.
create_secrets() {
  local new=(req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1) name names
  openssl "${new[@]}" -subj /CN=ca -keyout "$work/ca.key" -out "$work/ca.crt" 2>"$work/openssl.log"
  jq -n '{kind: "Secret", metadata: {name: "admin"}, data: {token: ("sesame" | @base64)}}' >"$work/secrets.json"
  while read -r name names; do
    openssl "${new[@]}" -subj "/CN=$name" -keyout "$work/tls.key" -out "$work/tls.crt" -CA "$work/ca.crt" -CAkey "$work/ca.key" \
      -addext basicConstraints=CA:FALSE -addext "subjectAltName=$names" 2>"$work/openssl.log"
    jq -n --arg name "$name" --rawfile ca "$work/ca.crt" --rawfile crt "$work/tls.crt" --rawfile key "$work/tls.key" \
      '{kind: "Secret", metadata: {name: $name}, data: ({"ca.crt": $ca, "tls.crt": $crt, "tls.key": $key} | map_values(@base64))}'
  done >>"$work/secrets.json" <<'END'
api-tls DNS:one-m3ring.shop.svc,DNS:one-m3ring-peers.shop.svc
node-tls DNS:*.one-m3ring-peers.shop.svc,DNS:*.one-m3ring-aggregator.shop.svc
END
}

# of_pod POD EXPRESSION: evaluates it on the pod's template. data(KIND; NAME) is the content of a ConfigMap or a Secret.
of_pod() {
  jq -r --arg pod "$1" --arg workload "${workload_of[$1]}" '. as $all |
    def data($kind; $name): $all[] | select(.kind == $kind and .metadata.name == $name).data |
      if $kind == "Secret" then map_values(@base64d) else . end;
    first(.[] | select(.spec.template and (.metadata.name | test("^\($workload)(-[0-9a-f]{8})?$")))).spec |
    .serviceName as $domain | .template | '"$2" "$work/objects.json"
}

# localize POD: rewrites the paths and listen addresses on standard input.
localize() { sed -E "s#/(etc|var)/#$work/$1&#; s/0\.0\.0\.0|\[::\]/${address[$1]}/"; }

# create_pod WORKLOAD-ORDINAL: its address, DNS names, files and variables.
create_pod() {
  local pod=$1 path content
  workload_of[$pod]=${pod%-*}
  address[$pod]=${address[$pod]:-127.0.1.$((${#address[@]} + 1))}
  of_pod "$pod" '.metadata.labels as $labels | $all[] | select(.kind == "Service" and $labels + .spec.selector == $labels).metadata.name |
    "\(.).shop.svc", (select(. == $domain) | "\($pod).\(.).shop.svc")' | sed "s/^/${address[$pod]} /" >>"$work/hosts"
  mkdir -p "$work/$pod"
  while read -r path content; do
    mkdir -p "$work/$pod${path%/*}"
    base64 -d <<<"$content" | localize "$pod" >"$work/$pod$path"
  done < <(of_pod "$pod" '.spec | (.containers[0].volumeMounts | INDEX(.name)) as $mounts | .volumes[]? | $mounts[.name].mountPath as $dir |
    (.configMap | values | data("ConfigMap"; .name) | to_entries[] | [.key, .value]),
    (., .projected.sources[]? | .secret | values | data("Secret"; .name // .secretName) as $data | .items[] | [.path, $data[.key]]) |
    "\($dir)/\(.[0]) \(.[1] | @base64)"')
  of_pod "$pod" '.spec.containers[0] | (.envFrom[]? | data("ConfigMap"; .configMapRef.name) | to_entries[] | "\(.key)=\(.value)"),
    (.env[]? | .name + "=" + (.value // (.valueFrom | if .fieldRef then $pod else .secretKeyRef as $ref | data("Secret"; $ref.name)[$ref.key] end)))' |
    localize "$pod" >"$work/$pod/env"
}

# exec_in POD COMMAND...: replaces this shell with a process in the pod.
exec_in() {
  local pod=$1 variables words
  mapfile -t variables <"$work/$pod/env"
  mapfile -t words < <(printf '%s\n' "${@:2}" | sed "s/\$(POD_NAME)/$pod/" | localize "$pod")
  [ "$2" != /m3ring ] || words=("$program" "${words[@]:1}" --http.listen "${address[$pod]}:7201" --metrics.listen "${address[$pod]}:7203")
  # shellcheck disable=SC2016 # The inner shell expands them.
  exec env "${variables[@]}" timeout 600 unshare --uts sh -c 'hostname "$0" && exec "$@"' "$pod" "${words[@]}"
}

# run_in POD: the same for the container's command.
run_in() {
  local words
  mapfile -t words < <(of_pod "$1" '.spec.containers[0] | (.command // ["/m3ring"]) + .args | .[]')
  exec_in "$1" "${words[@]}"
}

start_container() { run_in "$1" >>"$work/$1.log" 2>&1 & }

complete_job() {
  create_pod "one-m3ring-$1-0"
  (run_in "one-m3ring-$1-0")
}

# Like the kubelet, it has no credentials and does not verify the certificate.
is_ready() {
  curl -ksS --fail-with-body --connect-to "::${address[$1]}:" "$(of_pod "$1" '.spec.containers[0] | (.ports | INDEX(.name)) as $ports |
    .readinessProbe.httpGet | "\(.scheme)://pod:\($ports[.port].containerPort)\(.path)"')"
}

etcd_is_ready() {
  curl -fsS "$(of_pod "$1" '.spec.containers[0] | (.ports | INDEX(.name)) as $ports | .readinessProbe.httpGet |
    "http://\($pod).\($domain).shop.svc:\($ports[.port].containerPort)\(.path)"')"
}

# in_first_pod ARGUMENT...: as the chart's notes run a command.
in_first_pod() { (exec_in one-m3ring-0 /m3ring "$@" -f /etc/m3dbnode/m3dbnode.yml); }

# ask_service PATH CURL-OPTION...: with the token of the admin, unless `token` is set.
ask_service() {
  curl -sS --fail-with-body --cacert "$work/ca.crt" -H "Authorization: Bearer ${token:-sesame}" "https://one-m3ring.shop.svc:7201$1" "${@:2}"
}

# Both replicas of an HA pair write the same series.
write_pair() {
  local replica token=writer
  for replica in a b; do
    seq "$series" | sed "s/.*/moved{n=\"&\",cluster=\"c\",__replica__=\"$replica\"} 1/" |
      ask_service /api/v1/import/prometheus --data-binary @- || return
  done
}

has_relabeled_series_once() {
  ask_service /api/v1/query -H 'M3-Read-Consistency-Level: majority' --data-urlencode 'query=count(last_over_time(moved{copy=~"[0-9]+x"}[1h]))' |
    jq -e "., .data.result[0].value[1] == \"$series\""
}

# has_instances SERVICE COUNT: whether so many instances have shards, all of them available.
has_instances() {
  ask_service "/api/v1/services/$1/placement" |
    jq -e "[.placement.instances[] | [.shards[].state] | unique] | ., (length == $2 and all(. == [\"AVAILABLE\"]))"
}

has_retention() { ask_service /api/v1/services/m3db/namespace | grep "\"$(($1 * 86400))000000000\""; }

# M3's dialect also counts the step at the left edge.
has_prometheus_dialect() {
  ask_service /api/v1/query -d 'query=count_over_time(vector(1)[5m:1m])' -d "time=$(($(date +%s) / 60 * 60))" |
    jq -e '., .data.result[0].value[1] == "5"'
}

# has_metric REGEX: at the first storage node.
has_metric() {
  curl -fsS --cacert "$work/ca.crt" -H 'Authorization: Bearer sesame' --resolve "one-m3ring.shop.svc:7203:${address[one-m3ring-0]}" \
    https://one-m3ring.shop.svc:7203/metrics | grep -E "^$1"
}

# has_limit KEY VALUE: of the tenant in values/cluster.yaml.
has_limit() {
  ask_service /api/v1/status/tenants -H 'X-Scope-OrgID: 007' | jq -e "., [.data.tenants[].limits.$1] == [$2]"
}

chart_runs_every_role() {
  local pod nodes=(one-m3ring-{0,1,2} one-m3ring-coordinator-0 one-m3ring-aggregator-{0,1}) members=(one-m3ring-etcd-{0,1,2})
  local fourth=one-m3ring-3=one-m3ring-3.one-m3ring-peers.shop.svc:9000
  start_network
  start_alertmanager
  create_secrets
  render_roles
  for pod in "${members[@]}" "${nodes[@]}"; do create_pod "$pod"; done
  for pod in "${members[@]}" "${nodes[@]}"; do start_container "$pod"; done
  for pod in "${members[@]}"; do eventually etcd_is_ready "$pod"; done
  # Kubernetes restarts a job that fails.
  eventually complete_job init
  eventually complete_job tier
  for pod in "${nodes[@]}"; do eventually is_ready "$pod"; done
  eventually has_instances m3aggregator 2
  eventually has_retention 90
  eventually has_prometheus_dialect
  eventually has_metric 'm3ring_cluster_replication_factor 3$'
  eventually has_metric 'm3ring_tls_certificate_expiry_timestamp_seconds[ {]'
  [ "$(curl -s --cacert "$work/ca.crt" -o /dev/null -w '%{http_code}' https://one-m3ring.shop.svc:7201/api/v1/labels)" = 401 ] ||
    fail "the chart's API needs no user"
  eventually write_pair
  eventually has_relabeled_series_once
  eventually has_alert Inline ".annotations.summary == \"$series at https://m3ring.example.com\""
  eventually has_alert Existing
  eventually has_metric 'm3ring_retention_rules 1$'
  eventually has_limit max_query_memory_bytes 68719476737

  always_firing Added >"$work/added.yml"
  render_roles --set cluster.replicas=4 --set-file "ruler.files.added=$work/added.yml" --set tenants.defaults.ingestion_rate=3000000
  for pod in one-m3ring-{0,1,2}; do
    of_pod "$pod" 'data("ConfigMap"; "one-m3ring-inline-rules").added' >"$work/$pod/etc/m3ring-rules/one-m3ring-inline-rules/added"
  done
  for pod in "${nodes[@]}"; do
    of_pod "$pod" 'data("ConfigMap"; .spec.volumes[0].configMap.name)["tenants.yml"]' >"$work/$pod/etc/m3dbnode/tenants.yml"
  done
  eventually has_alert Added
  eventually has_limit ingestion_rate 3000000

  create_pod one-m3ring-3
  start_container one-m3ring-3
  eventually complete_job init
  eventually in_first_pod placement add $fourth --dry-run
  in_first_pod placement add $fourth >"$work/add.log" 2>&1 || fail "placement add $fourth"
  eventually has_instances m3db 4
  eventually is_ready one-m3ring-3
  eventually has_relabeled_series_once
  ok "the chart's etcd, nodes, coordinator and aggregators form a cluster with users, TLS, rules and tenants, and it grows"
}
