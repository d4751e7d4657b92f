#!/usr/bin/env bash
# Installs and upgrades the Helm chart on a real Kubernetes API server and controller manager. It is not part of the gate.
#   deploy/test/kubernetes.sh COMMIT [STEP...]     upgrades start from the chart of that commit
# Requires root, etcd, jq, openssl, and conda-forge's kubernetes-server, kubernetes-client and kubernetes-helm.
# There is no kubelet, so no container runs: this script marks pods as ready, and runs the commands of the rollout job.
set -euo pipefail
cd "$(dirname "$0")/../.."

fail() { echo "FAILED: $*" >&2; exit 1; }
ok() { echo "ok: $* (${SECONDS}s)"; }

[ $# -ge 1 ] || fail "usage: deploy/test/kubernetes.sh COMMIT [STEP...]"
if [ "$1" != --inside ]; then
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  git archive "$1" deploy | tar -xC "$work"
  unshare --net --pid --mount-proc --fork --kill-child deploy/test/kubernetes.sh --inside "$work" "${@:2}"
  exit
fi
work=$2
chart=deploy/helm/m3ring
export KUBECONFIG=$work/kubeconfig KUBECACHEDIR=$work/cache
# shellcheck source=deploy/test/clusters.sh
. deploy/test/clusters.sh

quietly() { "$@" >"$work/output" 2>&1 || fail "$*: $(cat "$work/output")"; }

start_kubernetes() {
  local kind
  ip link set lo up
  quietly openssl genrsa -out "$work/accounts.key" 2048
  echo 'sesame,admin,1,system:masters' >"$work/tokens.csv"
  etcd --data-dir "$work/etcd" >"$work/etcd.log" 2>&1 &
  kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir "$work" --bind-address 127.0.0.1 --advertise-address 127.0.0.1 \
    --endpoint-reconciler-type none --service-cluster-ip-range 10.0.0.0/16 --token-auth-file "$work/tokens.csv" \
    --authorization-mode RBAC --service-account-issuer test --service-account-key-file "$work/accounts.key" \
    --service-account-signing-key-file "$work/accounts.key" >"$work/apiserver.log" 2>&1 &
  eventually test -s "$work/apiserver.crt"
  quietly kubectl config set-cluster test --server https://127.0.0.1:6443 --certificate-authority "$work/apiserver.crt"
  quietly kubectl config set-credentials admin --token sesame
  quietly kubectl config set-context test --cluster test --user admin
  quietly kubectl config use-context test
  eventually kubectl get --raw /readyz
  kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
    --controllers statefulset,deployment,replicaset,job,serviceaccount,garbagecollector >"$work/controllers.log" 2>&1 &

  # The operator's types, without their schemas.
  for kind in ServiceMonitor PrometheusRule; do
    quietly kubectl create -f - <<END
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: ${kind,,}s.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {kind: $kind, plural: ${kind,,}s}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
END
  done
}

# install_in NAMESPACE CHART HELM-OPTION...
install_in() {
  namespace=$1
  quietly kubectl create namespace "$1"
  quietly kubectl config set-context test --namespace "$1"
  eventually kubectl get serviceaccount default
  quietly helm install m3ring "${@:2}"
}

# The earlier chart creates no certificate for its nodes.
upgrade() { helm upgrade m3ring $chart --reset-then-reuse-values --set tls.allowPlaintext=true "$@"; }

# rejects MESSAGE COMMAND...
rejects() {
  ! "${@:2}" >"$work/output" 2>&1 || fail "${*:2} succeeds"
  grep -qF "$1" "$work/output" || fail "${*:2}: $(cat "$work/output")"
}

# set_ready True|False POD-SUFFIX...
set_ready() {
  local pod condition="{type: Ready, status: '$1', lastTransitionTime: '2020-01-01T00:00:00Z'}"
  for pod in "${@:2}"; do
    eventually kubectl patch pod "m3ring-$pod" --subresource status -p "status: {phase: Running, conditions: [$condition]}"
  done
}

has_tags() {
  kubectl get pod -l app.kubernetes.io/name=m3ring -o json |
    jq -e --arg tags "$*" '[.items[].spec.containers[0].image | ltrimstr("m3ring:")] | join(" ") | ., . == $tags'
}

# settles_at TAG...: the images that the storage pods get, and keep.
settles_at() {
  eventually has_tags "$@"
  sleep 2
  quietly has_tags "$@"
}

accepts_values() {
  local values
  for values in "$work"/deploy/test/values/*.yaml; do
    install_in "old-$(basename "$values" .yaml)" "$work/$chart" -f "$values"
    quietly helm upgrade m3ring $chart --reuse-values --set tls.allowPlaintext=true
    quietly helm upgrade m3ring $chart -f "$values" --set tls.allowPlaintext=true
    quietly helm rollback m3ring 1
  done
  for values in deploy/test/values/{node,cluster,usual}.yaml; do
    install_in "new-$(basename "$values" .yaml)" $chart -f "$values"
    helm get manifest m3ring | quietly kubectl apply --dry-run=server --validate=strict -f -
  done
  ok "Kubernetes accepts the chart, upgrades from the earlier one, and rollbacks to it"
}

updates_in_order() {
  local mounted data
  install_in order "$work/$chart" --set cluster.enabled=true,image.tag=old
  set_ready True 1 2
  rejects 'while m3ring-0 is not ready' upgrade --set image.tag=new
  set_ready True 0
  mounted=$(kubectl get pod m3ring-0 -o 'jsonpath={.spec.volumes[*].configMap.name}')
  data=$(kubectl get configmap "$mounted" -o 'jsonpath={.data}')

  quietly upgrade --set image.tag=bad,config.typo=1
  settles_at old old bad
  [ "$(kubectl get configmap "$mounted" -o 'jsonpath={.data}')" = "$data" ] || fail "the old pods have lost their configuration"
  quietly helm rollback m3ring
  settles_at old old old
  set_ready True 2
  rejects 'UPGRADE FAILED' upgrade --set image.tag=bad,config.typo=2 --wait --timeout 3s
  settles_at old old bad

  quietly upgrade --set image.tag=new
  settles_at old old new
  set_ready True 2
  settles_at old new new
  set_ready True 1
  settles_at new new new
  set_ready True 0
  rejects 'would remove m3ring-2' upgrade --set cluster.replicas=2,cluster.init.enabled=false
  quietly upgrade
  rejects NotFound kubectl get configmap "$mounted"
  ok "a bad upgrade stops at the first pod, a good one goes pod by pod, and none begins while a pod is down"
}

# The commands are those of the chart's README.
enlarges_volumes() {
  local claim pods
  quietly kubectl create -f - <<<'{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "growing"},
    "provisioner": "example.com/none", "allowVolumeExpansion": true}'
  install_in volumes $chart --set cluster.enabled=true,persistence.storageClass=growing,image.tag=old
  set_ready True 0 1 2
  for claim in data-m3ring-{0,1,2}; do quietly kubectl patch pvc "$claim" --subresource status -p 'status: {phase: Bound}'; done
  pods=$(kubectl get pod m3ring-{0,1,2} -o 'jsonpath={.items[*].metadata.uid}')

  quietly sh -ec "$(sed -n '/^## Enlarge a volume/,/^```$/p' $chart/README.md | sed '1,/^```sh/d; $d')"
  quietly kubectl wait '--for=jsonpath={.status.readyReplicas}=3' statefulset m3ring
  quietly kubectl wait '--for=jsonpath={.spec.resources.requests.storage}=200Gi' pvc data-m3ring-{0,1,2}
  [ "$(kubectl get pod m3ring-{0,1,2} -o 'jsonpath={.items[*].metadata.uid}')" = "$pods" ] || fail "enlarging the volumes restarts pods"
  ok "the volumes grow, and no pod restarts"
}

read_rollout() {
  kubectl get job -l app.kubernetes.io/name=m3ring-rollout -o json |
    jq -r '.items[].spec.template.spec | .initContainers[], .containers[] | .command + .args | @tsv' >"$work/steps"
}

# One attempt of the job, with its permissions.
run_rollout() {
  local words
  while IFS=$'\t' read -ra words; do
    "${words[@]}" --as "system:serviceaccount:$namespace:m3ring-rollout" || return
  done <"$work/steps"
}

# rolls_to TAG...: an attempt gets this far.
rolls_to() {
  rejects m3ring- run_rollout
  ! grep -i forbidden "$work/output" || fail "the rollout job lacks a permission"
  settles_at "$@"
}

rolls_zones() {
  install_in zones "$work/$chart" --set cluster.enabled=true,image.tag=old,cluster.zones.a=2,cluster.zones.b=1,cluster.zones.c=1
  set_ready True a-0 a-1 b-0
  rejects 'would replace a running cluster' helm upgrade m3ring $chart --set image.tag=new
  quietly upgrade --set image.tag=bad,startSeconds=5
  read_rollout
  rolls_to old old old old
  set_ready True c-0
  rolls_to bad bad old old

  quietly upgrade --set image.tag=new
  # The job of the earlier upgrade does nothing any more.
  rejects statefulsets/m3ring-a run_rollout
  read_rollout
  rolls_to new new old old
  set_ready True a-0 a-1
  set_ready False c-0
  rolls_to new new old old
  set_ready True c-0
  rolls_to new new new old
  set_ready True b-0
  rolls_to new new new new
  set_ready True c-0
  quietly run_rollout
  ok "the rollout job restarts zone by zone, and pauses while a pod of another zone is down"
}

rolls_pods() {
  install_in pods "$work/$chart" --set cluster.enabled=true,image.tag=old
  set_ready True 0 1 2
  # Helm cannot remove the default strategy that Kubernetes has added.
  quietly kubectl delete statefulset m3ring --cascade=orphan
  quietly upgrade --set image.tag=new,startSeconds=5,cluster.rollout.enabled=true
  read_rollout
  rolls_to old old new
  set_ready False 0
  set_ready True 2
  rolls_to old old new
  set_ready True 0
  rolls_to old new new

  quietly upgrade --set cluster.rollout.enabled=false
  set_ready True 1
  settles_at new new new
  quietly upgrade --set updateStrategy.type=OnDelete
  ok "without zones, the rollout job restarts pod by pod, and pauses while another is down"
}

steps=("${@:3}")
[ ${#steps[@]} != 0 ] || steps=(updates_in_order rolls_zones rolls_pods enlarges_volumes accepts_values)
start_kubernetes
for step in "${steps[@]}"; do "$step"; done
