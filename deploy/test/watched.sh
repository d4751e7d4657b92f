# shellcheck shell=bash disable=SC2154
# A part of deploy/check: checks alerts, dashboards and metrics against a real node that has stored its own metrics.

api=http://127.0.0.1:7201
# Counters of M3 that lack the suffix _total. They keep the names that M3's dashboards query.
names_of_m3='^coordinator_(fetch_errors|fetch_success|http_handler_http_handler_request|write_errors|write_success) counter metrics should have "_total" suffix$'
# Metrics that exist only with backups, a bucket or in a cluster, or have series only with an aggregated namespace;
# tests/it/cluster/status.rs and election.rs check the latter two. compose_runs_two_sites checks those of other sites,
# and chart_runs_every_role the one that exists only with TLS.
optional='^m3ring_(backup|bucket|cluster|downsample_flushed|election|etcd|forwarding|move|peer|remote|repair|replica|read_hedges|setting|tls_certificate)_'

alerts_are_tested() {
  local alert page anchor
  promtool check rules deploy/alerts/m3ring.yml >"$work/promtool" || fail "$(cat "$work/promtool")"
  promtool test rules deploy/alerts/m3ring.test.yml >"$work/promtool" || fail "$(cat "$work/promtool")"
  for alert in $(sed -n 's/^ *- alert: //p' deploy/alerts/m3ring.yml); do
    grep -q "alertname=\"$alert\"" deploy/alerts/m3ring.test.yml || fail "no test has $alert firing"
  done
  # Each runbook is a section that exists: its title, in lower case and with hyphens.
  while IFS='#' read -r page anchor; do
    [ -z "$anchor" ] || sed -n 's/^##* //p' "$page" | tr 'A-Z ' 'a-z-' | grep -x "$anchor" >/dev/null ||
      fail "$page has no section $anchor"
    [ -f "$page" ] || fail "there is no $page"
  done < <(sed -n 's/^ *runbook: //p' deploy/alerts/m3ring.yml | sort -u)
  ok "each alert fires on a faulty node, none on a healthy one"
}

# Starts a node that stores and reads something, and stores its own metrics as Prometheus would, 15 seconds apart.
watch_a_node() {
  local ago now
  ip link set lo up
  start_alertmanager
  echo 'defaults: {max_global_series_per_user: 1000000, max_fetched_series_per_query: 1000000}' >"$work/tenants.yml"
  echo 'scrape_configs: [{job_name: own, scrape_interval: 1d, static_configs: [{targets: ["127.0.0.1:7203"]}]}]' >"$work/scrape.yml"
  "$program" -f "$work/scrape.yml" --data-dir "$work/data" --rules 'deploy/docker/rules/*.yml' --alertmanager http://127.0.0.1:9093 \
    --tenants.label team --tenants.file "$work/tenants.yml" >"$work/log" 2>&1 &
  for _ in $(seq 300); do curl -sf http://127.0.0.1:7203/metrics | grep '^m3ring_rule_group_rules{' >/dev/null && break; sleep 0.1; done
  now=$(date +%s) watched_at=$now
  for ago in 60 45 30 15 0; do
    curl -sf "$api/api/v1/import/prometheus" --data-binary "watched{ago=\"$ago\"} 1" || fail "the node: $(cat "$work/log")"
    curl -sf "$api/api/v1/query_range?query=watched&start=$((now - 60))&end=$now&step=15" >/dev/null
    curl -sf http://127.0.0.1:7203/metrics >"$work/metrics"
    { cat "$work/metrics" && echo 'up 1'; } | curl -sf --data-binary @- \
      "$api/api/v1/import/prometheus?extra_label=job=m3ring&extra_label=instance=a&timestamp=$((now - ago))000"
  done
}

metrics_are_sound() {
  promtool check metrics <"$work/metrics" >"$work/promtool" 2>&1 || true
  ! grep -Ev "$names_of_m3" "$work/promtool" || fail "promtool check metrics"
  ok "promtool finds nothing in /metrics but M3's names"
}

# exists EXPRESSION WHERE: whether the node has each metric that the expression names.
exists() {
  local name
  for name in $(grep -oE '\b(m3ring|coordinator|process|prometheus)_[a-z0-9_]+' <<<"$1" | sed 's/_bucket$//' | sort -u); do
    grep -q "^# TYPE $name " "$work/metrics" || [[ $name =~ $optional ]] || fail "$2 uses $name, which no node has"
  done
}

# run_query EXPRESSION WHERE: sets `found` to the number of series in the result, as of the last stored metrics.
run_query() {
  curl -s "$api/api/v1/query" --data-urlencode "query=$1" -d "time=$watched_at" >"$work/response"
  found=$(jq -e 'select(.status == "success") | .data.result | length' "$work/response") || fail "$2: $(cat "$work/response")"
}

dashboards_show_something() {
  local board where expression count=0
  for board in deploy/grafana/*.json; do
    while IFS=$'\t' read -r where expression; do
      exists "$expression" "$board, $where"
      # Substitutes the variables as Grafana would.
      expression=${expression//\$__rate_interval/1m}
      expression=${expression//\$instance/.*}
      expression=${expression//\$job/.*}
      expression=${expression//\$tenant/.*}
      run_query "$expression" "$board, $where"
      [ "$found" != 0 ] || grep -qE "${optional#^}" <<<"$expression" ||
        fail "$board, $where shows nothing: $expression"
      count=$((count + 1))
    done < <(jq -r '.panels[] | .title as $title | .targets[] | [$title, .expr] | @tsv' "$board")
  done
  [ "$(jq -r .uid deploy/grafana/*.json | sort | uniq -d)" = "" ] || fail "two dashboards have one uid"
  ok "$count expressions of dashboards show something at a real node"
}

alert_queries_run() {
  local expression
  while read -r expression; do
    exists "$expression" "an alert"
    run_query "$expression" "an alert"
  done < <(sed -n 's/^ *expr: //p' deploy/alerts/m3ring.yml)
  ok "each alert's expression runs on a real node"
}
