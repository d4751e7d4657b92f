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
  chart_allows_what_starts
  chart_checks_the_service
  chart_warns_of_storage
  ok "the chart spreads a cluster over machines and zones, and rejects values that cannot work"
  chart_keeps_workloads
  chart_applies_values
  ok "the chart renders earlier values as before, and applies those for pods, roles and access"
  chart_mounts_rules
  ok "the chart gives rule files to the storage nodes, and an edit restarts no pod"
  chart_discovers
  chart_follows_the_operator
  ok "the chart gives a token and permissions only to storage nodes that discover, and mounts the operator's files"
  chart_mounts_limits
  ok "the chart gives tenants and retention rules to every role, and an edit of limits restarts no pod"
  chart_names_a_bucket
  ok "the chart gives the bucket and its credentials to the storage nodes only"
  chart_configures_pods
  chart_takes_usual_values
  chart_exposes_and_labels
  chart_takes_no_class
  chart_has_complete_claims
  chart_quotes_values
  chart_keeps_line_breaks
  chart_has_valid_labels
  ok "the chart sizes threads and memory, listens on IPv6, delays a stop, and takes the usual values"
  chart_keeps_configurations
  chart_checks_upgrades
  chart_rolls_zones
  ok "an upgrade leaves running pods their configuration, and stops no second replica"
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
  probe=$(yq -sc '[.[].spec.template.spec.containers[0] | values | .startupProbe, .livenessProbe, .readinessProbe] |
    map(.exec.command) | unique[]' "$work/own.yaml")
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
cluster.etcd.endpoints=[],etcd.image.repository="" a cluster needs an etcd
cluster.etcd.endpoints=[],cluster.etcd.caSecret="s" are for an external etcd
scrapeConfigs=[{"job_name":"j","kubernetes_sd_configs":[{"role":"pod"}]}] set kubernetes.discovery.enabled
operator.prometheus="k8s",serviceAccount.name="default" other pods would get the permissions
service.nodePort=30001 service.nodePort needs service.type NodePort or LoadBalancer
service.type="NodePort",service.loadBalancerSourceRanges=["192.0.2.0/24"] needs service.type LoadBalancer
cluster.etcd.clientSecret="s" needs cluster.etcd.caSecret
cluster.etcd.username="u" set both cluster.etcd.username and cluster.etcd.passwordSecret
cluster.replicas=2 replicationFactor 3 needs at least as many pods (cluster.replicas), not 2
cluster.zones={"x":2,"y":2} replicationFactor 3 needs at least as many zones (cluster.zones), not 2
cluster.zones={"x":1,"y":1,"a-zone-with-a-name-that-is-much-too-long":1} is over 49 characters long
cluster.enabled=false,fullnameOverride="a-name-that-leaves-no-room-for-the-hash-of-a-revision" is over 52 characters long
resources.limits.cpu="500m" resources.requests.cpu is 1, over the limit of 500m
coordinator={"replicas":1,"resources":{"requests":{"cpu":"2500m"},"limits":{"cpu":2}}} coordinator.resources.requests.cpu is 2500m
config.db.hostID.value="a" remove config.db.hostID
cluster.zones={"x":1,"y":1,"z":1},updateStrategy.type="RollingUpdate" updateStrategy must be OnDelete
cluster.rollout.enabled=true,updateStrategy.rollingUpdate.partition=1 updateStrategy must be OnDelete
cluster.rollout.enabled=true,cluster.rollout.image.repository="" name an image of kubectl
podDisruptionBudget={"minAvailable":2,"maxUnavailable":1} podDisruptionBudget
image.digest="latest" digest
service.extraPorts=[{"port":2003}] name
service.otlpPort=7201 service.otlpPort is 7201, which the port api
service.otlpPort=7203 service.otlpPort is 7203, which the port metrics
service.otlpPort=2003,service.extraPorts=[{"name":"carbon","port":2003}] which the port carbon
cluster.replica=4 replica
retentionPeriod="1y" retentionPeriod
extraArgs={} extraArgs
replicaCount=3 replicaCount
persistence.storageClassName="ssd" storageClassName
coordinator.replicaCount=2 replicaCount
auth.users.a={"rights":["read"],"password":"p"} password
auth.users.a={"rights":["read"],"tokens":["plain"]} tokens
retention=12 retention
retention="0s" retention
retention="1000y" retention is 1000y, expected at most 292y
cluster.init.retention="9000000h" cluster.init.retention is 9000000h
cluster.enabled=false,retention="99y53w" retention is 99y53w, expected at most 100y
retention="1.2.3d" 1.2.3d is not a duration
retentionRules=[{"selector":"a","keep":"101y"}] retentionRules[0].keep is 101y
bucket.url="s3://b",bucket.after="101y" bucket.after is 101y
backup.to="/b",backup.keepFor="1000y" backup.keepFor is 1000y
ha.enabled=true,ha.failoverTimeout="2d" expected at most 24h
podAnnotations.prometheus.io/scrape=true the value of prometheus must be a string
config.retention="30d" set the value retention instead
retentionSize="80%" retentionSize is for one node
config.retentionSize="10GB" retentionSize is for one node
args=["--retention","30d"] set the value retention instead
cluster.enabled=false,retention="1y",args=["--retention=30d"] remove retention from config and args
tls.secretName="s",config.web.configFile="w.yml" remove web.configFile from config and args
ha.enabled=true,config.ha.enabled=false remove ha.enabled from config and args
persistence.existingClaim="c" is for one node
persistence.zoneStorageClasses.x="ssd" not in cluster.zones
auth.users.a={"rights":["read"]} needs auth.adminTokenSecret
cluster.enabled=false,auth.users.a={"rights":["read"]},serviceMonitor.enabled=true the metrics need a user
cluster.enabled=false,coordinator.replicas=1 coordinator.replicas needs cluster.enabled
aggregator.replicas=3 must be a multiple of aggregator.replicationFactor
ingress.enabled=true ingress.hosts is empty
ruler.files={".hidden":"groups:"} .hidden
ruler.files.a={"rules":[]} groups
ruler.alertmanagers=["alertmanager:9093"] alertmanagers
ruler.externalUrl="m3ring.example.com" externalUrl
ruler.existingConfigMaps=["r"],args=["--rules=r.yml"] remove ruler.files from config and args
networkPolicy.enabled="yes" enabled
tenants.overrides.a.ingestion_rate=1 tenants.overrides needs tenants.label
tenants.label="a-b" label
tenants.label="team",tenants.defaults.max_series=1 max_series
tenants.label="team",tenants.overrides.a.ingestion_rate=-1 ingestion_rate
tenants.label="team",tenants.defaults.compactor_blocks_retention_period=30 compactor_blocks_retention_period
tenants.label="team",args=["--tenants.file=t.yml"] remove tenants.file from config and args
retentionRules=[{"selector":"up"}] keep
retentionRules=[{"selector":"up","keep":"1d"}],config.retentionRules=[] remove retentionRules from config and args
bucket.url="gs://b" url
bucket.url="s3://minio:9000/b" url
bucket.url="s3://b",bucket.cacheBytes="10Gi" cacheBytes
bucket.url="s3://b",bucket.after=7 after
bucket.url="s3://b",bucket.endpoint="minio:9000" endpoint
bucket.credentialsSecret="s" bucket.credentialsSecret needs bucket.url
bucket.url="s3://b",config.blocks.bucket.after="1d" remove blocks.bucket from config and args
bucket.url="s3://b",args=["--bucket=s3://c"] remove blocks.bucket from config and args
bucket.url="s3://b",args=["--blocks.bucket.after","1d"] remove blocks.bucket from config and args
bucket.url="s3://b",bucket.region="r",env=[{"name":"AWS_REGION","value":"s"}] remove AWS_REGION from env
bucket.url="s3://b",bucket.credentialsSecret="s",backup.to="s3://c",backup.credentialsSecret="t" one set of credentials
END
}

# objects CHART HELM-OPTION...: the release `one`, as a JSON list.
objects() {
  helm template one "$@" 2>"$work/helm.log" | yq -s 'map(values)' || fail "helm template $*: $(cat "$work/helm.log")"
}

# workload CHART VALUES HELM-OPTION...: the objects, one on each line, without the chart's version and a new certificate.
workload() {
  objects "$1" -f "${@:2}" --kube-version 1.30.0 | jq -cS --arg image "m3ring:$(sed -n 's/^appVersion: //p' "$1/Chart.yaml")" 'sort_by(.kind, .metadata.name)[] |
    del(.. | objects | .["app.kubernetes.io/version", "helm.sh/chart", "m3ring/revision"]) | del(.data["web.yml"]) |
    (.. | select(. == $image)) = "m3ring:VERSION"'
}

# Each earlier-*.jsonl is the workload for values from before the chart had an etcd and other roles. A difference would restart
# the pods of a release at its next upgrade, or be rejected by Kubernetes: try an intended one with deploy/test/kubernetes.sh.
chart_keeps_workloads() {
  local values chart former_defaults
  # `helm upgrade --reuse-values` ignores the defaults of the new chart.
  cp -rL deploy/helm/m3ring "$work/reused"
  cp deploy/test/values/earlier-defaults.yaml "$work/reused/values.yaml"
  for values in deploy/test/values/earlier-*.yaml; do
    for chart in deploy/helm/m3ring "$work/reused"; do
      former_defaults=resources.requests.memory=2Gi,cluster.rollout.enabled=false,networkPolicy.enabled=false
      [ "$chart" != "$work/reused" ] || former_defaults=
      workload "$chart" "$values" --set "$former_defaults" >"$work/workload.jsonl"
      cmp -s "${values%.yaml}.jsonl" "$work/workload.jsonl" ||
        fail "$chart renders another workload from $values: $(diff <(jq . "${values%.yaml}.jsonl") <(jq . "$work/workload.jsonl"))"
    done
  done
}

# all_true FILE: each line of standard input is a jq expression that must be true of the objects in FILE.
all_true() {
  local claim
  while read -r claim; do
    jq -e 'def kind(name): map(select(.kind == name));
      def unhashed: .metadata.name | sub("-[0-9a-f]{8}$"; "");
      def pod($name): .[] | select(.metadata.name == $name).spec.template | values;
      def selected($selector): [.[].spec.template.metadata.labels | values | select(. + $selector.matchLabels == .) |
        .["app.kubernetes.io/name"] | select(. as $name | all($selector.matchExpressions[]?; .values | index($name)))] | unique;
      . as $all | '"$claim" "$1" >/dev/null || fail "in the chart's $(basename "$1" .json) it is false that $claim"
  done
}

chart_applies_values() {
  objects deploy/helm/m3ring -f deploy/test/values/node.yaml --set global.parent=1 >"$work/node.json"
  jq -r '.[].data["web.yml"] | values | @base64d' "$work/node.json" >"$work/web.yml"
  jq -r '.[].data["scrape.yml"] | values' "$work/node.json" >"$work/scrape.yml"
  jq -r '.[].data["m3dbnode.yml"] | values' "$work/node.json" | sed -E "s#/etc/(m3ring-web|m3dbnode)#$work#" >"$work/m3dbnode.yml"
  "$program" --check -f "$work/m3dbnode.yml" >/dev/null || fail "the chart's configuration with users and backups"
  all_true "$work/node.json" <<'END'
map(.metadata.name) | unique == ["metrics", "metrics-web"]
kind("ConfigMap")[0].data["m3dbnode.yml"] | contains("retention: 90d") and contains("to: s3://backups/m3ring\n") and contains("keep: 3")
kind("Secret")[0].data["web.yml"] | @base64d | contains("alice: $2y$") and contains("team: a")
kind("StatefulSet")[0].spec | .volumeClaimTemplates == null and any(.template.spec.volumes[]; .persistentVolumeClaim.claimName == "restored")
pod("metrics").spec | [.serviceAccountName, .priorityClassName, .initContainers[].name, .containers[].name] == ["backups", "system-cluster-critical", "first", "m3ring", "beside"]
pod("metrics").spec.securityContext | .fsGroup == 1000 and .runAsNonRoot and (has("runAsUser") | not)
pod("metrics").spec.containers[0] | .envFrom == [{secretRef: {name: "s3"}}] and (.securityContext | .readOnlyRootFilesystem and .seccompProfile.type == "Localhost")
pod("metrics").spec.containers[0] | (.livenessProbe | .exec and .timeoutSeconds == 9) and (.readinessProbe | .httpGet and .exec == null)
END
  objects deploy/helm/m3ring -f deploy/test/values/cluster.yaml --set cluster.zones.a=1,cluster.zones.b=1,cluster.zones.c=1 \
    --set persistence.zoneStorageClasses.b=fast,persistence.storageClass=slow >"$work/cluster.json"
  all_true "$work/cluster.json" <<'END'
[pod("one-m3ring-" + ("a", "coordinator", "aggregator", "etcd")).spec | [.serviceAccountName, .nodeSelector.disk]] == [["one-m3ring", "ssd"], ["one-m3ring", "ssd"], ["one-m3ring", "small"], [null, "ssd"]]
[.[].spec.template.metadata.labels | values | .team] | length == 9 and all(. == "a")
kind("ConfigMap") | map(.data["m3dbnode.yml"] | values | select(contains("backup:")) | contains("to: /var/backups/m3ring/${POD_NAME}")) == [true]
kind("StatefulSet") | map(select(.spec.volumeClaimTemplates[0].spec.storageClassName != "slow").metadata.name) == ["one-m3ring-b"]
kind("Service") | map(select(.metadata.name == "one-m3ring").spec.selector as $labels | $all | selected({matchLabels: $labels})) == [["m3ring-coordinator"]]
kind("PodDisruptionBudget") | map(.spec.selector as $selector | $all | selected($selector)[]) | sort == ["m3ring", "m3ring-aggregator", "m3ring-coordinator", "m3ring-etcd"]
selected(pod("one-m3ring-aggregator").spec.topologySpreadConstraints[0].labelSelector) == ["m3ring-aggregator"]
kind("ServiceMonitor")[0].spec.endpoints[0] | .honorLabels and .scheme == "https" and .authorization
kind("ServiceMonitor")[0].spec.selector.matchLabels as $labels | kind("Service") | map(select((.metadata.labels | . + $labels == .) and any(.spec.ports[]; .name == "metrics")).spec.selector["app.kubernetes.io/name"]) | sort == ["m3ring", "m3ring-aggregator", "m3ring-coordinator"]
[kind("NetworkPolicy")[].spec.ingress[] | .ports[].port as $port | .from[]?.podSelector as $from | $all | selected($from)[] | "\($port) \(ltrimstr("m3ring-"))"] | sort == ["2379 aggregator", "2379 coordinator", "2379 etcd", "2379 m3ring", "2380 etcd", "7201 init", "9000 aggregator", "9000 coordinator", "9000 m3ring"]
END
}

chart_mounts_rules() {
  local release=(deploy/helm/m3ring -f deploy/test/values/cluster.yaml) others='map(select(.metadata.name != "one-m3ring-inline-rules"))'
  objects "${release[@]}" >"$work/rules.json"
  all_true "$work/rules.json" <<'END'
map(select(any(.spec.template.spec.volumes[]?; .configMap.name == "team-rules")).metadata.name) == ["one-m3ring"]
map(select(.data["m3dbnode.yml"] // "" | contains("ruler:")) | unhashed) == ["one-m3ring"]
pod("one-m3ring").spec.containers[0].volumeMounts | all(has("subPath") | not)
END

  objects "${release[@]}" --set-json 'ruler.files.rules\.yml.groups=[]' --set-file 'ruler.files.added\.yml=deploy/alerts/m3ring.yml' >"$work/edited.json"
  jq -j '.[].data["added.yml"] | values' "$work/edited.json" | cmp - deploy/alerts/m3ring.yml || fail "the chart alters a rule file"
  diff <(jq "$others" "$work/rules.json") <(jq "$others" "$work/edited.json") || fail "an edit of rules changes more than their ConfigMap"
}

chart_discovers() {
  local roles=cluster.enabled=true,coordinator.replicas=1
  objects deploy/helm/m3ring --set $roles >"$work/without-discovery.json"
  all_true "$work/without-discovery.json" <<'END'
all(.kind | test("Role|Account") | not) and ([.[].spec.template.spec | values | .automountServiceAccountToken] | unique == [false])
END

  objects deploy/helm/m3ring -n shop --set $roles,kubernetes.discovery.enabled=true >"$work/discovery.json"
  jq -r '.[].data["kubernetes.yml"] | values' "$work/discovery.json" | tee "$work/jobs.yml" |
    yq 'del(.scrape_configs[] | .authorization, .tls_config.ca_file)' >"$work/plain-jobs.yml"
  "$program" --check -f "$work/plain-jobs.yml" >/dev/null || fail "the chart's default jobs"
  [ "$(yq -c '[.scrape_configs[] | has("authorization")]' "$work/jobs.yml")" = '[true,true,true,false,false]' ] ||
    fail "other default jobs than those of the control plane send the token"
  all_true "$work/discovery.json" <<'END'
[.[] | select(.spec.template.spec.automountServiceAccountToken) | [.metadata.name, .spec.template.spec.serviceAccountName]] == [["one-m3ring", "one-m3ring"]]
kind("ClusterRoleBinding")[0].subjects == [{kind: "ServiceAccount", name: kind("ServiceAccount")[0].metadata.name, namespace: "shop"}]
kind("ClusterRole")[0].rules | all(.verbs == ["list", "watch"] or .verbs == ["get"] and (.nonResourceURLs or .resources == ["nodes/metrics"]))
[kind("ClusterRole")[0].rules[].resources[]?] | sort == ["endpoints", "endpointslices", "ingresses", "namespaces", "nodes", "nodes/metrics", "pods", "services"]
END

  objects deploy/helm/m3ring --set 'kubernetes.discovery.enabled=true,kubernetes.discovery.namespaces={a,b}' >"$work/namespaces.json"
  all_true "$work/namespaces.json" <<'END'
kind("ClusterRole") == [] and [(kind("Role"), kind("RoleBinding"))[].metadata.namespace] == ["a", "b", "a", "b"]
kind("ConfigMap")[0].data["kubernetes.yml"] | contains("names: [\"a\",\"b\"]") and (contains("token") | not)
END
}

chart_follows_the_operator() {
  objects deploy/helm/m3ring -n monitoring --set 'operator.prometheus=k8s,kubernetes.discovery.namespaces={shop}' \
    --set 'kubernetes.discovery.enabled=true,scrapeConfigs[0].job_name=kubernetes-pods' >"$work/narrow.json"
  all_true "$work/narrow.json" <<'END'
[kind("Role")[].metadata.namespace] == ["shop", "monitoring"]
kind("ConfigMap")[0].data["kubernetes.yml"] | contains("kubernetes-service-endpoints") and (contains("kubernetes-pods") | not)
END

  objects deploy/helm/m3ring -n monitoring --set cluster.enabled=true,coordinator.replicas=1,operator.prometheus=k8s >"$work/operator.json"
  all_true "$work/operator.json" <<'END'
[kind("ConfigMap")[].data["m3dbnode.yml"] | values | select(contains("operator:")) | contains("- monitoring") and (contains("scrape_config_files") | not)] == [true]
[pod("one-m3ring").spec.containers[0].volumeMounts[].mountPath | ltrimstr("/etc/prometheus/")][3:] == ["config", "certs", "rules/prometheus-k8s-rulefiles-" + ("0", "1", "2")]
[pod("one-m3ring").spec.volumes[] | .secret.secretName, .projected.sources[]?.secret.name | values][:3] == ["one-m3ring-web", "prometheus-k8s", "prometheus-k8s-tls-assets-0"]
pod("one-m3ring").spec.automountServiceAccountToken and (pod("one-m3ring-coordinator") | tojson | contains("prometheus-k8s") | not)
[kind("ClusterRole")[0].rules[].resources[]?] | index("nodes/metrics") and (index("secrets") | not)
END
}

chart_exposes_and_labels() {
  local service='service.type=LoadBalancer,service.port=80,service.nodePort=30001,service.externalTrafficPolicy=Local'
  objects deploy/helm/m3ring --set "$service,service.loadBalancerSourceRanges={192.0.2.0/24},persistence.enabled=false" \
    --set cluster.enabled=true,cluster.rollout.enabled=true,commonLabels.team=7,dashboards.enabled=true,dashboards.annotations.folder=a >"$work/exposed.json"
  all_true "$work/exposed.json" <<'END'
kind("Service") | any(.spec | .externalTrafficPolicy == "Local" and .loadBalancerSourceRanges == ["192.0.2.0/24"] and (.ports[0] | .port == 80 and .nodePort == 30001))
all(.metadata.labels.team == "7") and all(.[].spec.template | values; .metadata.labels.team == "7")
kind("ConfigMap") | any(.metadata.annotations.folder == "a")
kind("StatefulSet") | map(select(.spec.volumeClaimTemplates).metadata.name) == ["one-m3ring-etcd"]
any(pod("one-m3ring").spec.volumes[]; . == {name: "data", emptyDir: {}})
kind("Job") | any(.metadata.annotations["argocd.argoproj.io/sync-options"] == "Force=true,Replace=true")
END
}

chart_mounts_limits() {
  local release=(deploy/helm/m3ring --set 'tenants.label=team,cluster.enabled=true,coordinator.replicas=1,aggregator.replicas=2,tls.clusterSecretName=s')
  local others='del(.[].data["tenants.yml"])'
  diff <(sed -n '/^limits! {/,/^}/s/.*"\(.*\)",/\1/p' cluster/src/tenants.rs | sort) \
    <(jq -r '.definitions.tenantLimits.properties | del(.enforce) | keys[]' deploy/helm/m3ring/values.schema.json | sort) ||
    fail "the chart's schema has other limits than a node"

  # Helm reads the numbers of a file as floats, which a template prints as 2e+07.
  objects deploy/helm/m3ring -f deploy/test/values/cluster.yaml --set tenants.enforce=false >"$work/tenants.json"
  all_true "$work/tenants.json" <<'END'
map(.data["tenants.yml"] | values | contains(": 20000000\n") and contains(": 68719476737\n")) == [true, true, true]
map(.data["m3dbnode.yml"] | values | contains("enforce: false") and contains("retentionRules:")) == [true, true, true]
END

  objects "${release[@]}" >"$work/unlimited.json"
  objects "${release[@]}" --set tenants.defaults.ingestion_rate=1,tenants.overrides.a.ingestion_rate=2 >"$work/limited.json"
  diff <(jq "$others" "$work/unlimited.json") <(jq "$others" "$work/limited.json") || fail "an edit of limits changes more than their file"
}

chart_names_a_bucket() {
  cat >"$work/bucket.yaml" <<'END'
bucket: {url: s3://metrics/old, after: 3d, cacheBytes: 20000000000, endpoint: "http://127.0.0.1:1", region: north, credentialsSecret: s3}
backup: {to: s3://backups, credentialsSecret: s3}
config: {blocks: {freeAfter: 2h}}
END
  objects deploy/helm/m3ring -f "$work/bucket.yaml" --set cluster.enabled=true,coordinator.replicas=1,aggregator.replicas=2 \
    --set cluster.zones.a=1,cluster.zones.b=1,cluster.zones.c=1 >"$work/bucket.json"
  all_true "$work/bucket.json" <<'END'
map(select(.data["m3dbnode.yml"] // "" | contains("bucket:")) | unhashed) == ["one-m3ring"]
map(.data["m3dbnode.yml"] | values | contains("freeAfter: 2h")) == [true, true, true]
any(.data["m3dbnode.yml"] // "" | contains("url: s3://metrics/old\n") and contains("after: 3d") and contains("cacheBytes: 20000000000\n"))
map(select(.spec.template.spec.containers[0].envFrom == [{secretRef: {name: "s3"}}]).metadata.name) == ["one-m3ring-" + ("a", "b", "c")]
map(select(any(.spec.template.spec.containers[0].env[]?; .name | startswith("AWS_"))).metadata.name) == ["one-m3ring-" + ("a", "b", "c")]
pod("one-m3ring-a").spec.containers[0].env | from_entries | [.AWS_ENDPOINT_URL_S3, .AWS_REGION] == ["http://127.0.0.1:1", "north"]
END

  objects deploy/helm/m3ring -f "$work/bucket.yaml" --set backup.to= >"$work/bucket.json"
  all_true "$work/bucket.json" <<<'pod("one-m3ring").spec.containers[0].envFrom == [{secretRef: {name: "s3"}}]'
  jq -r '.[].data["m3dbnode.yml"] | values' "$work/bucket.json" >"$work/m3dbnode.yml"
  AWS_ENDPOINT_URL_S3=http://127.0.0.1:1 AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret \
    "$program" --check -f "$work/m3dbnode.yml" >/dev/null || fail "the chart's configuration with a bucket"
}

# Each line has values, and what a node makes of the file and the arguments that they render to.
chart_configures_pods() {
  local values wanted found words
  while read -r values wanted; do
    objects deploy/helm/m3ring --set-json "$values" >"$work/pods.json"
    jq -r '.[].data["m3dbnode.yml"] | values' "$work/pods.json" >"$work/m3dbnode.yml"
    mapfile -t words < <(jq -r '.[].spec.template.spec.containers[0] | select(.name == "m3ring").args[2:][]' "$work/pods.json")
    found=$("$program" config -f "$work/m3dbnode.yml" "${words[@]}" |
      yq -r '[.io.workers, (.coordinator | ., .metrics.prometheus | .listenAddress), .db.listenAddress] | join(" ")')
    [[ $found = "$wanted"* ]] || fail "with $values, a node has the threads and addresses $found"
  done <<'END'
cluster.enabled=false 1 [::]:7201 [::]:7203
cluster.enabled=true,resources.requests.cpu=8 8 [::]:7201 [::]:7203 [::]:9000
cluster.enabled=true,ipv6=false,resources.requests.cpu="2500m" 3 0.0.0.0:7201 0.0.0.0:7203 0.0.0.0:9000
resources.requests.cpu=0.1,config.listenAddress="0.0.0.0:80" 1 0.0.0.0:80 [::]:7203
resources.limits.cpu=4,config.coordinator.listenAddress="0.0.0.0:80" 0 0.0.0.0:80 [::]:7203
args=["--cores=0","--metrics.listen","0.0.0.0:81"] 0 [::]:7201 0.0.0.0:81
cluster.enabled=true,config={"io.workers":5,"coordinator":{"metrics.prometheus.listenAddress":"0.0.0.0:81"}} 5 [::]:7201 0.0.0.0:81
resources=null 0 [::]:7201
END

  objects deploy/helm/m3ring --kube-version 1.29.0 --set cluster.enabled=true,resources.limits.memory=3Gi,config.web.configFile=/w.yml \
    --set coordinator.replicas=1,coordinator.resources.requests.cpu=4,coordinator.resources.requests.memory=1Gi >"$work/pods.json"
  all_true "$work/pods.json" <<'END'
[pod("one-m3ring", "one-m3ring-coordinator").spec.containers[0].resources.requests.memory] == ["3Gi", "1Gi"]
map(.data["m3dbnode.yml"] | values | [scan("workers: .*"), contains("retentionRules: []")]) == [["workers: 1", true], ["workers: 4", true]]
pod("one-m3ring").spec | .terminationGracePeriodSeconds == 60 and .containers[0].lifecycle == null
pod("one-m3ring").spec.containers[0].readinessProbe | .exec.command[2] == "--ready" and .initialDelaySeconds == 30
[pod("one-m3ring", "one-m3ring-etcd").spec.topologySpreadConstraints[].topologyKey] == ["topology.kubernetes.io/zone" | ., .]
END
}

chart_checks_the_service() {
  ! helm template v1.2 deploy/helm/m3ring >/dev/null 2>"$work/helm.log" || fail "the chart accepts a dot in its name"
  grep -qF 'v1.2-m3ring has a dot' "$work/helm.log" || fail "the chart rejects a dot with: $(cat "$work/helm.log")"
  helm template v1.2 deploy/helm/m3ring --set fullnameOverride=one >/dev/null 2>"$work/helm.log" || fail "$(cat "$work/helm.log")"
  objects deploy/helm/m3ring --set-json 'service.otlpPort=4317,service.extraPorts=[{"name":"a","port":4317,"protocol":"UDP"}]' >/dev/null
}

# Neither a check of the values nor a pod's references may stop a node that would start.
chart_allows_what_starts() {
  local values
  for values in 'retentionSize="0%"' 'config.retentionSize="none"' 'config.retentionSize="0"' 'config.retention="0s"'; do
    objects deploy/helm/m3ring --set-json "cluster.enabled=true,$values" >"$work/allowed.json"
    jq -r '.[].data["web.yml"] | values | @base64d' "$work/allowed.json" >"$work/web.yml"
    jq -r '.[].data["m3dbnode.yml"] | values' "$work/allowed.json" | sed "s#/etc/m3ring-web#$work#" >"$work/m3dbnode.yml"
    "$program" --check-start -f "$work/m3dbnode.yml" --data-dir "$work/none" >/dev/null || fail "a node does not start with $values"
  done

  objects deploy/helm/m3ring -f deploy/test/values/cluster.yaml >"$work/allowed.json"
  all_true "$work/allowed.json" <<'END'
[kind("StatefulSet")[].spec.template.spec.containers[0].env[]? | select(.name == "M3RING_TOKEN").valueFrom.secretKeyRef.optional] | unique == [true]
END
}

# Each line has values, and what the notes warn of. `helm template` omits the notes, so a copy of the chart has them in an object.
chart_warns_of_storage() {
  local values wanted found
  cp -rL deploy/helm/m3ring "$work/notes"
  echo 'notes: {{ include "m3ring/templates/NOTES.txt" . | toJson }}' >"$work/notes/templates/notes.yaml"
  while read -r values wanted; do
    found=$(objects "$work/notes" --set-json "$values" | jq -r '[.[].notes | values | scan("WARNING: (\\S+)")[]] | join(" ")')
    [ "$found" = "$wanted" ] || fail "with $values, the notes warn of '$found'"
  done <<'END'
persistence.size="50Gi"
persistence.size=50 persistence.size
persistence.size="50" persistence.size
persistence.size=50000000000
persistence.size=50,persistence.existingClaim="c"
persistence.size="50GB",persistence.existingClaim="c"
etcd.persistence.size="5GB",aggregator.persistence.size="5GB"
config=null
config.dataDir="/var/lib/m3db/a"
config.dataDir="/var/lib/m3db2" config.dataDir
config.dataDir="/data" config.dataDir
config.dataDir="/data",extraVolumeMounts=[{"name":"a","mountPath":"/data/"}]
config.dataDir="${DATA}"
END
}

chart_takes_no_class() {
  objects deploy/helm/m3ring --set cluster.enabled=true,aggregator.replicas=2,persistence.storageClass=-,etcd.persistence.storageClass=ssd >"$work/class.json"
  all_true "$work/class.json" <<<'kind("StatefulSet") | map(.spec.volumeClaimTemplates[0].spec.storageClassName) | sort == ["", "", "ssd"]'
}

# Kubernetes adds these fields, and Argo CD reports a StatefulSet that lacks them as out of sync.
chart_has_complete_claims() {
  objects deploy/helm/m3ring --set cluster.enabled=true,aggregator.replicas=2 >"$work/claims.json"
  all_true "$work/claims.json" <<<'[.[].spec.volumeClaimTemplates[]? | [.apiVersion, .kind]] | unique == [["v1", "PersistentVolumeClaim"]]'
}

chart_keeps_line_breaks() {
  local env='[{"name":"A","value":"a\nb\n"}]'
  objects deploy/helm/m3ring --set-json "cluster.enabled=true,env=$env,cluster.init.env=$env" >"$work/breaks.json"
  all_true "$work/breaks.json" <<<'[.. | .env?[]? | select(.name == "A").value] == ["a\nb\n", "a\nb\n"]'
}

# YAML reads these as numbers and booleans, where Kubernetes takes only strings.
chart_quotes_values() {
  cat >"$work/unquoted.yaml" <<'END'
image: &image {tag: 20270103}
podAnnotations: &map {flag: true, number: 20000000}
nodeSelector: *map
env: &env [{name: A, value: false}, {name: B, value: 20000000}]
service: {annotations: *map}
serviceMonitor: &labeled {enabled: true, labels: *map}
alerts: *labeled
dashboards: *labeled
coordinator: {replicas: 1}
etcd: {image: *image, podAnnotations: *map}
cluster:
  enabled: true
  init: {podAnnotations: *map, env: *env}
  rollout: {enabled: true, image: *image, podAnnotations: *map}
END
  objects deploy/helm/m3ring -f "$work/unquoted.yaml" >"$work/unquoted.json"
  all_true "$work/unquoted.json" <<'END'
[.. | .image? | values | split(":")[1]] | unique == ["20270103"]
[.. | objects | select(has("flag")) | [.flag, .number]] | unique == [["true", "20000000"]]
[.. | .env?[]? | select(.name == "A" or .name == "B").value] | unique == ["20000000", "false"]
END
  # The limit itself works, and so does any duration that is not used.
  objects deploy/helm/m3ring --set retention=100y,cluster.init.retention=1000y,bucket.after=1000y >/dev/null
}

chart_takes_usual_values() {
  objects deploy/helm/m3ring -f deploy/test/values/usual.yaml --kube-version 1.30.0 >"$work/usual.json"
  all_true "$work/usual.json" <<'END'
[.[].spec.template.spec.containers[0].image | values | select(test("^m3ring:a@sha256:0+1$"))] | length == 5
[.[].spec.template.spec | values | .dnsConfig.options[0].name] | unique == ["ndots"]
kind("StatefulSet") | sort_by(.metadata.name) | map(.spec.updateStrategy | .rollingUpdate.partition // .type) == [2, 0, "OnDelete"]
kind("Deployment")[0].spec.strategy.rollingUpdate.maxSurge == 2
kind("PodDisruptionBudget") | sort_by(.metadata.name) | map(.spec | del(.selector)) == [{minAvailable: 2}, {maxUnavailable: 1}, {maxUnavailable: 1}]
pod("one-m3ring").spec | .terminationGracePeriodSeconds == 69 and .containers[0].lifecycle.preStop.sleep.seconds == 9
pod("one-m3ring-aggregator").spec.containers[0].lifecycle.preStop | keys == ["httpGet"]
pod("one-m3ring").spec | [., .containers[0] | .securityContext.seccompProfile.type] == ["RuntimeDefault", "Localhost"]
kind("Service") | any(.spec | .ipFamilyPolicy == "PreferDualStack" and .ports[-1].port == 8125)
any(kind("NetworkPolicy")[].spec.ingress[]; .ports == [{port: 8125, protocol: "UDP"}] and .from[0].podSelector.matchLabels.app == "sender")
kind("ServiceMonitor")[1] | .metadata.labels.release == "prometheus" and (.spec.selector as $selector | $all | selected($selector) == ["m3ring-etcd"])
[kind("PrometheusRule")[0].spec.groups[].rules[].annotations.runbook_url | values | split("?")[0]] | unique == ["https://example.com/m3ring/"]
["one-map", "one-text"] - map(.metadata.name) == []
END
}

# upgrade_with_pods UNREADY HELM-OPTION...: renders an upgrade of installed.json, whose pods are ready unless they match the regex.
# A copy of the chart takes from its values what Helm would look up in Kubernetes.
upgrade_with_pods() {
  if [ ! -d "$work/live" ]; then
    cp -rL deploy/helm/m3ring "$work/live"
    sed -i 's/lookup "v1" "Pod" [^ ]* ""/.root.Values.global/; s/lookup "v1" "ConfigMap" [^ ]*/get $.root.Values.global.maps/
      s/lookup "v1" "Secret" [^ ]* $name/$.Values.global.secret/' "$work"/live/templates/*
  fi
  jq --arg unready "^one-m3ring-($1)\$" '{global: {maps: map(select(.kind == "ConfigMap")) | INDEX(.metadata.name),
    secret: (map(select(.kind == "Secret"))[0] // {}), items: [.[] |
    select(.kind == "StatefulSet") | "\(.metadata.name)-\(range(.spec.replicas))" as $name | .spec.template | .metadata.name = $name |
    .status.conditions = [{type: "Ready", status: (if $name | test($unready) then "False" else "True" end)}]]}}' "$work/installed.json" |
    helm template one "$work/live" -f - "${@:2}" >"$work/upgraded.yaml" 2>"$work/helm.log"
}

chart_keeps_configurations() {
  local common='cluster.enabled=true,cluster.etcd.endpoints={e:2379}'
  objects deploy/helm/m3ring --set "$common,tenants.label=team" >"$work/installed.json"
  upgrade_with_pods none --set "$common,config.typo=1" || fail "$(cat "$work/helm.log")"
  yq -s 'map(values)' "$work/upgraded.yaml" | jq -s . "$work/installed.json" - >"$work/upgraded.json"
  all_true "$work/upgraded.json" <<'END'
map(kind("Secret")) | .[0] == .[1] and (.[0][0].data["web.yml"] | @base64d | contains("PRIVATE KEY"))
.[0] | any(kind("NetworkPolicy")[].spec.ingress[]; .ports == [{port: 9000}] and .from)
map(kind("ConfigMap")) | .[0] - .[1] == [] and (.[1] | unique_by(.metadata.name) | length == 2)
.[1] | [pod("one-m3ring").spec.volumes[0].configMap.name] == map(select(.data["m3dbnode.yml"] // "" | contains("typo")).metadata.name)
END
}

chart_checks_upgrades() {
  local common=cluster.enabled=true,cluster.replicas=5,aggregator.replicas=2 unready values wanted
  objects deploy/helm/m3ring --set $common >"$work/installed.json"
  while read -r unready values wanted; do
    if upgrade_with_pods "$unready" --set "$common,$values"; then echo accepted >"$work/helm.log"; fi
    grep -qF "$wanted" "$work/helm.log" || fail "an upgrade to $values with $unready unready: $(cat "$work/helm.log")"
  done <<'END'
none image.tag=b accepted
0 image.tag=b would restart one-m3ring-1 while one-m3ring-0 is not ready
aggregator-0 image.tag=b set aggregator.updateStrategy.type=OnDelete
etcd-1 etcd.image.tag=b would restart one-m3ring-etcd-2
etcd-1 etcd.initialClusterState=existing accepted
4 image.tag=b accepted
.* image.tag=b accepted
0 cluster.replicas=6 accepted
0 image.tag=b,updateStrategy.type=OnDelete accepted
0 image.tag=b,cluster.upgradeChecks=false accepted
4 cluster.replicas=4 accepted
4 cluster.replicas=3 would remove one-m3ring-3
none aggregator.replicas=0 would remove one-m3ring-aggregator-0
none cluster.zones.a=1,cluster.zones.b=1,cluster.zones.c=1 would remove one-m3ring-0
none cluster.enabled=false,aggregator.replicas=0 would replace a running cluster
.* cluster.enabled=false,aggregator.replicas=0 accepted
none cluster.enabled=false,aggregator.replicas=0,cluster.upgradeChecks=false accepted
END

  objects deploy/helm/m3ring --set $common,config.web.configFile=own.yml >"$work/installed.json"
  ! upgrade_with_pods none --set $common || fail "an upgrade cuts off the pods without the certificate"
  grep -qF 'set tls.allowPlaintext=true' "$work/helm.log" || fail "an upgrade to TLS: $(cat "$work/helm.log")"
  upgrade_with_pods none --set $common,tls.allowPlaintext=true || fail "an upgrade with plaintext: $(cat "$work/helm.log")"

  objects deploy/helm/m3ring >"$work/installed.json"
  upgrade_with_pods none --set fullnameOverride=other || fail "an upgrade of one node: $(cat "$work/helm.log")"
}

# Flux appends +REVISION to a chart's version, and a release may have the number of a pull request as its name.
chart_has_valid_labels() {
  helm package deploy/helm/m3ring --version 1.0.0+abc -d "$work" >/dev/null 2>"$work/helm.log" || fail "helm package: $(cat "$work/helm.log")"
  helm template 123 "$work/m3ring-1.0.0+abc.tgz" --set fullnameOverride=one,cluster.enabled=true,cluster.rollout.enabled=true |
    yq -s 'map(values)' >"$work/labels.json"
  all_true "$work/labels.json" <<'END'
[.. | .["helm.sh/chart"]? | values] | unique == ["m3ring-1.0.0_abc"]
[.. | .["app.kubernetes.io/instance"]? | values] | unique == ["123"]
END
}

# kubernetes.sh runs the job's commands.
chart_rolls_zones() {
  objects deploy/helm/m3ring --set cluster.enabled=true,cluster.zones.a=2,cluster.zones.b=1,cluster.zones.c=1 >"$work/rollout.json"
  all_true "$work/rollout.json" <<'END'
kind("Job")[1].spec.template.spec | .restartPolicy == "Never" and [.initContainers[].name] == [("wait-", "check-", "current-", "restart-") + ("a", "b", "c")]
kind("Job")[1].spec.template.spec.initContainers[5].args[3:-1] | sort == ["one-m3ring-" + ("a-0", "a-1", "c-0")]
pod("one-m3ring-b").metadata.labels["m3ring/revision"] as $new | kind("Job")[1].spec.template.spec.initContainers[7].args[2] | endswith("(one-m3ring-b-0),m3ring/revision!=" + $new)
kind("Role")[0].rules | map(select(.verbs | index("delete")).resourceNames) == [["one-m3ring-" + ("a-0", "a-1", "b-0", "c-0")]]
END
}
