#!/usr/bin/env bash
# Runs the Helm chart with real pods, in a Kubernetes of one machine. It is part of .ci/release, not of the gate.
#   deploy/test/kubelet.sh PROGRAM RELEASED-PROGRAM COMMIT [STEP...]     the upgrade starts from that program and commit
#   OPERATOR=PROGRAM OPERATOR_CRDS=DIR     the Prometheus operator; without them, the test writes that one's output itself
# Requires root, what deploy/release requires, conda-forge's kubernetes-server, kubernetes-node, kubernetes-client and
# kubernetes-helm, and Debian's busybox-static, containerd, containernetworking-plugins, curl, dnsmasq-base, etcd-server,
# openssl, prometheus-alertmanager and runc.
# Kubernetes runs without privileges, in namespaces of its own in which only its work directory is writable.
set -euo pipefail
cd "$(dirname "$0")/../.."

fail() { echo "FAILED: $*" >&2; exit 1; }
ok() { echo "ok: $* (${SECONDS}s)"; }
quietly() { "$@" >"$work/output" 2>&1 || fail "$*: $(cat "$work/output")"; }

# shellcheck source=deploy/test/machine.sh
. deploy/test/machine.sh

case ${1:-} in
  --confine)
    work=$2
    confine "$0" --inside "${@:2}"
    exit
    ;;
  --inside) work=$2 ;;
  *)
    [ $# -ge 3 ] || fail "usage: deploy/test/kubelet.sh PROGRAM RELEASED-PROGRAM COMMIT [STEP...]"
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    git archive "$3" deploy | tar -xC "$work"
    build_images "$1" "$2"
    unshare --mount --pid --mount-proc --fork --kill-child "$0" --confine "$work" "${@:4}"
    exit
    ;;
esac

chart=deploy/helm/m3ring
interval=10

# within SECONDS COMMAND...
within() {
  local end=$((SECONDS + $1))
  until "${@:2}" >"$work/attempt" 2>&1; do
    [ $SECONDS -lt $end ] || fail "${*:2}: $(cat "$work/attempt"; describe_pods)"
    sleep 2
  done
}

describe_pods() {
  kubectl get pod -A -o wide
  kubectl get event -A --field-selector type=Warning | tail -n 20
  kubectl logs -l app.kubernetes.io/name=m3ring --prefix --tail 20
  tail -n 10 "$work"/{kubelet,containerd}.log
}

# api PATH CURL-OPTION...: asks the pod that no step deletes.
api() { curl -fsG --max-time 20 "http://$(kubectl get pod m3ring-0 -o 'jsonpath={.status.podIP}'):7201/api/v1/$1" "${@:2}"; }

# holds QUERY: it has a result.
holds() { api query --data-urlencode "query=$1" | jq -e '.data.result | ., length > 0'; }

# The application is in a deployment that is updated, and in an annotated pod that stays.
start_application() {
  local serve='mkdir /tmp/www; echo alive 1 >/tmp/www/metrics.txt; exec busybox httpd -f -p 8080 -h /tmp/www'
  local spec="{terminationGracePeriodSeconds: 3, containers: [{name: web, image: 'busybox:test', command: [busybox, sh, -c, '$serve'],
    ports: [{name: web, containerPort: 8080}], readinessProbe: {tcpSocket: {port: web}, periodSeconds: 2}}]}"
  quietly kubectl create -f - <<END
apiVersion: v1
kind: Pod
metadata: {name: steady, labels: {app: steady}, annotations: {prometheus.io/scrape: "true", prometheus.io/path: /metrics.txt}}
spec: $spec
---
apiVersion: v1
kind: Service
metadata: {name: steady}
spec: {clusterIP: None, selector: {app: steady}, ports: [{name: web, port: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec: {replicas: 2, selector: {matchLabels: {app: shop}}, template: {metadata: {labels: {app: shop}}, spec: $spec}}
---
apiVersion: v1
kind: Service
metadata: {name: shop, labels: {app: shop}}
spec: {selector: {app: shop}, ports: [{name: web, port: 8080}]}
END
  quietly kubectl wait --for condition=Ready --timeout 120s pod steady
  quietly kubectl rollout status --timeout 120s deployment shop
}

# rules JOB: one alert that must fire, and two that must not.
rules() {
  jq -nc --arg job "$1" --arg interval "${interval}s" '{groups: [{name: $job, interval: $interval, rules: [
    {alert: "Expected", expr: "count by (job) (alive{job=\"\($job)\"})", for: $interval},
    {alert: "Down", expr: "up{job=\"\($job)\"} == 0", for: $interval},
    {alert: "Absent", expr: "absent(alive{job=\"\($job)\"}) and on () count_over_time(alive{job=\"\($job)\"}[1h])"}]}]}'
}

apply_monitors() {
  quietly kubectl create -f - <<END
apiVersion: monitoring.coreos.com/v1
kind: Prometheus
metadata: {name: k8s}
spec: {replicas: 0, scrapeInterval: ${interval}s, serviceMonitorSelector: {}, ruleSelector: {}}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: shop}
spec: {selector: {matchLabels: {app: shop}}, endpoints: [{port: web, path: /metrics.txt}]}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: shop}
spec: $(rules shop)
END
}

write_operator_output() {
  gzip >"$work/prometheus.yaml.gz" <<END
global: {scrape_interval: ${interval}s, external_labels: {prometheus_replica: \$(POD_NAME)}}
rule_files: [/etc/prometheus/rules/prometheus-k8s-rulefiles-0/*.yaml]
scrape_configs:
- job_name: serviceMonitor/$namespace/shop/0
  metrics_path: /metrics.txt
  kubernetes_sd_configs: [{role: endpoints, namespaces: {names: [$namespace]}}]
  relabel_configs:
  - {source_labels: [__meta_kubernetes_service_label_app], regex: shop, action: keep}
  - {source_labels: [__meta_kubernetes_service_name], target_label: job}
END
  quietly kubectl create secret generic prometheus-k8s --from-file "$work/prometheus.yaml.gz"
  quietly kubectl create configmap prometheus-k8s-rulefiles-0 --from-literal "$namespace-shop.yaml=$(rules shop)"
}

# prepare NAMESPACE: everything but the release. Its values are in $work/values.yaml.
prepare() {
  namespace=$1
  quietly kubectl create namespace "$1"
  quietly kubectl config set-context test --namespace "$1"
  within 60 kubectl get serviceaccount default
  create_volumes "$1" 6
  start_application
  if [ -n "${OPERATOR:-}" ]; then apply_monitors; else write_operator_output; fi

  # A debug build needs this machine's libraries.
  jq -n --arg pager "http://$gateway:9093" --arg interval "${interval}s" --arg namespace "$1" '{
    cluster: {enabled: true, antiAffinity: "preferred", init: {shards: 8}},
    etcd: {image: {repository: "etcd", tag: "test"}, resources: {requests: {cpu: "10m"}}, persistence: {size: "1Gi"}},
    resources: {requests: {cpu: "10m", memory: "100Mi"}}, persistence: {size: "1Gi"},
    config: {global: {scrape_interval: $interval, external_labels: {release: $namespace}}}, ruler: {alertmanagers: [$pager]},
    extraVolumes: [("lib", "lib64") | {name: ., hostPath: {path: "/\(.)"}}],
    extraVolumeMounts: [("lib", "lib64") | {name: ., mountPath: "/\(.)", readOnly: true}]} |
    .cluster.init += {volumes: .extraVolumes, volumeMounts: .extraVolumeMounts}' >"$work/values.yaml"
}

release() {
  helm upgrade --install m3ring "$@" -f "$work/values.yaml" --wait --timeout 10m >"$work/output" 2>&1 ||
    fail "helm: $(cat "$work/output"; describe_pods)"
}

# page_of JOB: prints when the expected alert has begun, as Alertmanager has it.
page_of() {
  curl -fs "http://$gateway:9093/api/v2/alerts" | jq -er --arg job "$1" --arg release "$namespace" \
    '.[] | select(.labels | .alertname == "Expected" and .job == $job and .release == $release).startsAt'
}

scrapes_everything() {
  within 120 holds 'alive{job="kubernetes-pods", pod="steady", app="steady"}'
  within 120 holds 'count(alive{job="shop"}) == 2'
  within 180 page_of shop
}

# is_undisturbed JOB PAGE SELECTOR: the job's alert is still the same page, no other has fired, and no two scrapes in a row are missing.
is_undisturbed() {
  local gap
  # Rules read the past, and an alert may be pending.
  sleep $((30 + 2 * interval))
  ! holds 'count_over_time(ALERTS{alertname!="Expected", alertstate="firing"}[1h])' >"$work/output" || fail "a false page: $(cat "$work/output")"
  [ "$(page_of "$1")" = "$2" ] || fail "the alert of $1 from $2 was resolved, or has paged again: $(curl -fs "http://$gateway:9093/api/v2/alerts")"

  gap=$(api query --data-urlencode "query=$3[1h]" | jq -e '[.data.result[].values | map(.[0]) | [.[1:], .[:-1]] | transpose[] | .[0] - .[1]] | max | round')
  [ "$gap" -lt $((3 * interval)) ] || fail "$3 has a gap of $gap s"
  holds "time() - timestamp($3) < 2 * $interval" >/dev/null || fail "$3 has ended"
  echo "the longest gap of $3 is $gap s, at an interval of $interval s"
}

remove_release() {
  quietly helm uninstall m3ring
  quietly kubectl delete deployment shop
  quietly kubectl delete pod steady --wait=false
}

installs() {
  local page
  prepare fresh
  release $chart --set image.tag=new,kubernetes.discovery.enabled=true,tls.allowPlaintext=true,operator.prometheus=k8s
  scrapes_everything
  within 60 holds 'count(up{job=~"kubernetes-(apiservers|nodes|nodes-cadvisor)"} == 1) == 3'
  ok "the chart installs a cluster, which scrapes the control plane, an annotated pod and a ServiceMonitor's, and pages"

  page=$(page_of shop)
  quietly kubectl rollout restart deployment shop
  quietly kubectl rollout status --timeout 120s deployment shop
  within 120 holds 'count(up{job="shop"}) == 2 and count(count_over_time(alive{job="shop"}[1h])) == 4'
  quietly kubectl delete pod m3ring-1
  within 180 kubectl wait --for condition=Ready --timeout 0 pod m3ring-1
  is_undisturbed shop "$page" 'alive{job=~"shop|kubernetes-pods"}'
  ok "a rolling update of the application and a deleted node cause no false page"
  remove_release
}

upgrades() {
  local page jobs
  prepare upgraded
  # Without Kubernetes discovery, which the upgrade turns on.
  jobs='scrapeConfigs=[{"job_name": "dns", "metrics_path": "/metrics.txt", "dns_sd_configs": [{"names": ["steady.upgraded.svc.cluster.local"], "type": "A", "port": 8080}]}]'
  release "$work/$chart" --set image.tag=released --set-json "$jobs,ruler.files={\"dns.yml\": $(rules dns)}"
  within 180 page_of dns

  page=$(page_of dns)
  release $chart --reuse-values --set image.tag=new,kubernetes.discovery.enabled=true
  within 120 holds 'alive{job="kubernetes-pods"}'
  is_undisturbed dns "$page" 'alive{job=~"dns|kubernetes-pods"}'
  ok "an upgrade from the released chart turns on discovery, and causes no false page"

  # The operator's external label makes a new alert of the one that has paged, so the ServiceMonitor's is compared.
  release $chart --reuse-values --set operator.prometheus=k8s,tls.allowPlaintext=false
  scrapes_everything
  is_undisturbed shop "$(page_of shop)" 'alive{job=~"dns|shop|kubernetes-pods"}'
  ok "another upgrade turns on the operator's files, and requires TLS between nodes"
  remove_release
}

steps=("${@:3}")
[ ${#steps[@]} != 0 ] || steps=(installs upgrades)
start_machine
prometheus-alertmanager --config.file <(echo '{route: {receiver: none}, receivers: [{name: none}]}') --storage.path "$work/alerts" \
  --cluster.listen-address '' >"$work/alertmanager.log" 2>&1 &
if [ -n "${OPERATOR:-}" ]; then
  quietly kubectl create -f "$OPERATOR_CRDS"
  quietly kubectl wait --for condition=Established crd --all
  "$OPERATOR" >"$work/operator.log" 2>&1 &
else
  echo "note: without OPERATOR, the ServiceMonitor's job and the rules are written by this script"
fi
for step in "${steps[@]}"; do "$step"; done
