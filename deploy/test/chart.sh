# shellcheck shell=bash disable=SC2154
# A part of deploy/check: the Helm chart, with every feature enabled and with the defaults.

# Debian has no helm; conda-forge does.
find_helm() {
  if ! command -v helm >/dev/null && command -v micromamba >/dev/null; then
    micromamba create -y -q -p "$work/helm" -c conda-forge kubernetes-helm >/dev/null
    PATH=$work/helm/bin:$PATH
  fi
  command -v helm >/dev/null
}

chart_renders() {
  local chart=deploy/helm/m3ring version all=serviceMonitor.enabled=true,alerts.enabled=true,dashboards.enabled=true
  version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
  [ "$(grep -cE "^(version|appVersion): $version\$" $chart/Chart.yaml)" = 2 ] || fail "Chart.yaml has another version than Cargo.toml"
  if ! find_helm; then
    [ "${CI:-}" != true ] || fail "no helm, and no micromamba that would install it"
    echo "SKIPPED: the chart needs helm"
    return
  fi
  helm lint --strict --quiet $chart 2>"$work/helm.log" || fail "helm lint: $(cat "$work/helm.log")"
  helm template one $chart >"$work/default.yaml" 2>"$work/helm.log" || fail "helm template: $(cat "$work/helm.log")"
  helm template one $chart --set $all >"$work/all.yaml" 2>"$work/helm.log" || fail "helm template: $(cat "$work/helm.log")"
  [ "$(grep -c '^kind: ' "$work/default.yaml")" = 3 ] || fail "by default the chart has a configuration, a service and a set"
  [ "$(grep -c '^kind: ' "$work/all.yaml")" = 6 ] || fail "the chart lacks what was switched on"
  # The alerts arrive in the operator's resource as they are here.
  sed -n '/^kind: PrometheusRule/,/^---/{/^spec:/,/^---/p}' "$work/all.yaml" | sed '/^spec:/d; /^---/d; s/^  //' >"$work/alerts.yml"
  promtool check rules "$work/alerts.yml" >"$work/promtool" || fail "the chart's alerts: $(cat "$work/promtool")"
  # The node accepts the configuration that the chart renders.
  sed -n '/m3dbnode.yml: |/,/^---/{s/^    //p}' "$work/default.yaml" >"$work/m3dbnode.yml"
  "$program" --check -f "$work/m3dbnode.yml" >/dev/null || fail "the chart's configuration"
  chart_passes_on
  ok "the chart renders, its alerts are valid, and a node takes its configuration"
  chart_spreads_a_cluster
  chart_rejects_values
  ok "the chart spreads a cluster over machines and zones, and rejects values that cannot work"
}

# Arguments reach the node and its probes, variables and ports the container.
chart_passes_on() {
  local probe wanted
  cat >"$work/values.yaml" <<'END'
args: [--http.listen, "127.0.0.1:9090", --backup.keep, 3]
env: [{name: AWS_REGION, value: north}]
envFrom: [{secretRef: {name: backup-key}}]
containerPorts: {api: 9090}
END
  helm template one deploy/helm/m3ring -f "$work/values.yaml" >"$work/own.yaml" 2>"$work/helm.log" || fail "helm template: $(cat "$work/helm.log")"
  probe=$(sed -n 's/.*&health \(.*\)}$/\1/p' "$work/own.yaml")
  wanted='["/m3ring","health","-f","/etc/m3dbnode/m3dbnode.yml","--http.listen","127.0.0.1:9090","--backup.keep","3"]'
  [ "$probe" = "$wanted" ] || fail "the chart's probe is $probe"
  for wanted in '- "3"' 'name: AWS_REGION' 'name: backup-key' 'containerPort: 9090' 'containerPort: 7203'; do
    grep -qF -e "$wanted" "$work/own.yaml" || fail "the chart's pod lacks $wanted"
  done
}

# What only Kubernetes acts on. clusters.sh runs the rest.
chart_spreads_a_cluster() {
  local values='cluster.enabled=true,cluster.etcd.endpoints={e:2379},cluster.zones.x=2,cluster.zones.y=1,cluster.zones.z=1' claim
  helm lint --strict --quiet deploy/helm/m3ring --set "$values" 2>"$work/helm.log" || fail "helm lint: $(cat "$work/helm.log")"
  helm template one deploy/helm/m3ring --set "$values,nodeSelector.disk=ssd" 2>"$work/helm.log" | yq -s . >"$work/zones.json" ||
    fail "helm template: $(cat "$work/helm.log")"
  while read -r claim; do
    jq -e 'def kind(name): map(select(.kind == name));
      def selects(pod): . as $labels | pod.metadata.labels | . + $labels == .;
      kind("StatefulSet") as $sets | kind("Job")[0].spec.template as $job |
      [kind("Service")[].spec.selector, kind("PodDisruptionBudget")[0].spec.selector.matchLabels,
        ($sets[].spec.template.spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].labelSelector.matchLabels)
      ] as $selectors | '"$claim" "$work/zones.json" >/dev/null || fail "in the chart with zones it is false that $claim"
  done <<'END'
$sets | map([.spec.replicas, .spec.template.spec.nodeSelector["topology.kubernetes.io/zone", "disk"]]) == [[2, "x", "ssd"], [1, "y", "ssd"], [1, "z", "ssd"]]
$sets | all(.spec.podManagementPolicy == "Parallel" and .spec.updateStrategy.type == "OnDelete")
[$sets[].spec.selector.matchLabels | selects($sets[].spec.template) | select(.)] | length == 3
$selectors | length == 6 and all(selects($sets[].spec.template)) and (any(selects($job)) | not)
kind("Service") | map(select(.metadata.name == $sets[0].spec.serviceName).spec | [.clusterIP, .publishNotReadyAddresses]) == [["None", true]]
$job.spec.containers[0].args | map(select(test("@")) | sub("=.*@"; " ")) == ["one-m3ring-x-0 x", "one-m3ring-x-1 x", "one-m3ring-y-0 y", "one-m3ring-z-0 z"]
END
}

chart_rejects_values() {
  local values wanted
  while read -r values wanted; do
    ! helm template one deploy/helm/m3ring --set-json 'cluster.enabled=true,cluster.etcd.endpoints=["e:2379"]' --set-json "$values" \
      >/dev/null 2>"$work/helm.log" || fail "the chart accepts $values"
    grep -qF "$wanted" "$work/helm.log" || fail "the chart rejects $values with: $(cat "$work/helm.log")"
  done <<'END'
cluster.etcd.endpoints=[] a cluster needs an etcd
cluster.etcd.clientSecret="s" needs cluster.etcd.caSecret
cluster.etcd.username="u" set both cluster.etcd.username and cluster.etcd.passwordSecret
cluster.replicas=2 replicationFactor 3 needs at least as many pods (cluster.replicas), not 2
cluster.zones={"x":2,"y":2} replicationFactor 3 needs at least as many zones (cluster.zones), not 2
cluster.zones={"x":1,"y":1,"a-zone-with-a-name-that-is-much-too-long":1} is over 49 characters long
config.db.hostID.value="a" remove config.db.hostID
cluster.replica=4 replica
END
}
