# shellcheck shell=bash disable=SC2154
# A part of kubelet.sh: a Kubernetes machine with a control plane, a kubelet, containerd and DNS, which needs no privileges.
# There is no kube-proxy, so only the API server's service has a working address. All addresses are reserved for examples.

gateway=192.0.2.1
api_server=198.51.100.1
# On this machine, the ids of the namespace's users begin here.
first_id=200000

# archive NAME DIRECTORY COMMAND: an image NAME:test with the directory's files, in the format of `docker save`.
archive() {
  local image=$work/image-$1
  mkdir "$image"
  tar -C "$2" -cf "$image/layer.tar" .
  jq -n --arg layer "sha256:$(sha256sum "$image/layer.tar" | cut -d' ' -f1)" --arg arch "$(dpkg --print-architecture)" --argjson command "$3" \
    '{architecture: $arch, os: "linux", config: {Env: ["PATH=/bin"], Cmd: $command}, rootfs: {type: "layers", diff_ids: [$layer]}}' >"$image/config.json"
  jq -n --arg tag "$1:test" '[{Config: "config.json", RepoTags: [$tag], Layers: ["layer.tar"]}]' >"$image/manifest.json"
  tar -C "$image" -cf "$work/images/$1.tar" config.json manifest.json layer.tar
}

# build_images PROGRAM RELEASED-PROGRAM
build_images() {
  local tag program
  mkdir -p "$work"/{images,busybox/bin,busybox/tmp,etcd/bin}
  for tag in new released; do
    program=$1
    shift
    LEVEL=1 quietly deploy/release --binary "$program" "$work/packages"
    gunzip <"$(echo "$work"/packages/*-image.tar.gz)" >"$work/images/m3ring-$tag.tar"
    rm -r "$work/packages"
  done

  cp "$(command -v busybox)" "$work/busybox/bin"
  ln -s busybox "$work/busybox/bin/mkdir"
  archive busybox "$work/busybox" '["busybox", "sleep", "inf"]'
  cp "$(command -v etcd)" "$work/etcd/bin"
  ldd "$work/etcd/bin/etcd" | grep -o '/[^ ]*' | tar -chf - -T - 2>/dev/null | tar -xC "$work/etcd" --keep-old-files || true
  archive etcd "$work/etcd" '["etcd"]'
}

# confine COMMAND...: runs it as the root of a user namespace. The caller has a mount namespace of its own.
confine() {
  local holder map target
  chown -R $first_id:$first_id "$work"
  mount --bind "$work" "$work"
  # The user namespace cannot undo this. A read-only /proc would keep containers from mounting their own.
  findmnt -rno TARGET | grep -vxe /proc -e "$work" | while read -r target; do mount -o remount,bind,ro "$target"; done

  unshare --user sleep infinity &
  holder=$!
  until [ "$(readlink /proc/$holder/ns/user)" != "$(readlink /proc/self/ns/user)" ]; do sleep 0.1; done
  for map in uid_map gid_map; do echo "0 $first_id 65536" >/proc/$holder/$map; done
  nsenter --user --target $holder unshare --net --mount --pid --ipc --uts --mount-proc --fork --kill-child "$@"
}

check_confinement() {
  local path
  for path in / /etc /sys/fs/cgroup /sys/fs/cgroup/* /proc/sys/kernel/panic /proc/sys/vm/overcommit_memory; do
    [ ! -w "$path" ] || fail "$path is writable, so a kubelet could change this machine"
  done
}

start_control_plane() {
  local new=(openssl req -x509 -newkey rsa:2048 -nodes -days 1) authority=(-CA "$work/ca.crt" -CAkey "$work/ca.key")
  quietly "${new[@]}" -subj /CN=ca -keyout "$work/ca.key" -out "$work/ca.crt"
  quietly "${new[@]}" "${authority[@]}" -subj /CN=api -keyout "$work/api.key" -out "$work/api.crt" \
    -addext basicConstraints=CA:FALSE -addext "subjectAltName=IP:$api_server,DNS:kubernetes"
  quietly "${new[@]}" "${authority[@]}" -subj /O=system:masters/CN=admin -keyout "$work/admin.key" -out "$work/admin.crt" \
    -addext basicConstraints=CA:FALSE
  echo 'sesame,admin,1,system:masters' >"$work/tokens.csv"

  etcd --data-dir "$work/etcd-data" >"$work/etcd.log" 2>&1 &
  kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address $api_server --advertise-address $api_server --secure-port 443 \
    --tls-cert-file "$work/api.crt" --tls-private-key-file "$work/api.key" --service-cluster-ip-range 198.51.100.0/24 \
    --token-auth-file "$work/tokens.csv" --authorization-mode RBAC --service-account-issuer test \
    --service-account-key-file "$work/ca.key" --service-account-signing-key-file "$work/ca.key" \
    --kubelet-preferred-address-types InternalIP --kubelet-client-certificate "$work/admin.crt" \
    --kubelet-client-key "$work/admin.key" >"$work/apiserver.log" 2>&1 &

  quietly kubectl config set-cluster test --server https://$api_server --certificate-authority "$work/ca.crt"
  quietly kubectl config set-credentials admin --token sesame
  quietly kubectl config set-context test --cluster test --user admin
  quietly kubectl config use-context test
  within 120 kubectl get --raw /readyz

  kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 >"$work/scheduler.log" 2>&1 &
  kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 --root-ca-file "$work/ca.crt" --controllers \
    statefulset,deployment,replicaset,job,serviceaccount,garbagecollector,root-ca-cert-publisher,persistentvolume-binder,endpoint,endpointslice \
    >"$work/controllers.log" 2>&1 &
}

# Answers for the pods of each service, as headless services need it.
start_dns() {
  local slice lines
  mkdir "$work/hosts"
  dnsmasq --keep-in-foreground --user=root --group=root --pid-file= --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ \
    --hostsdir="$work/hosts" --log-facility="$work/dns.log" &
  while true; do
    kubectl get endpointslice -A --watch -o json | jq -r --unbuffered '.metadata as $slice |
      "\($slice.labels["kubernetes.io/service-name"]).\($slice.namespace).svc.cluster.local" as $domain | "\($slice.name) " +
      ([.endpoints[]? | select(.conditions.ready) | "\(.addresses[0]) \($domain) \(.hostname // "pod").\($domain)"] | join(";"))'
  done | while read -r slice lines; do
    tr ';' '\n' <<<"$lines" >"$work/slice"
    mv "$work/slice" "$work/hosts/$slice"
  done &
}

start_containerd() {
  local image name
  mkdir "$work/cni"
  jq -n '{cniVersion: "0.4.0", name: "pods", plugins: [{type: "bridge", bridge: "pods", isDefaultGateway: true,
    ipam: {type: "host-local", subnet: "192.0.2.0/24"}}]}' >"$work/cni/pods.conflist"
  cat >"$work/containerd.toml" <<END
version = 2
root = "$work/containerd"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/busybox:test"
disable_cgroup = true
disable_apparmor = true
disable_hugetlb_controller = true
restrict_oom_score_adj = true
containerd.snapshotter = "native"
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$work/cni"}
END
  containerd --config "$work/containerd.toml" >"$work/containerd.log" 2>&1 &
  within 60 ctr version

  for image in "$work"/images/*.tar; do
    quietly ctr -n k8s.io images import --snapshotter native "$image"
    name=$(basename "$image" .tar)
    if [ "${name#m3ring-}" != "$name" ]; then
      quietly ctr -n k8s.io images tag "$(tar -xOf "$image" index.json | jq -r '.manifests[0].annotations["io.containerd.image.name"]')" \
        "docker.io/library/${name/-/:}"
    fi
  done
}

start_kubelet() {
  cat >"$work/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true}
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
authentication: {x509: {clientCAFile: $work/ca.crt}}
cgroupsPerQOS: false
enforceNodeAllocatable: []
localStorageCapacityIsolation: false
makeIPTablesUtilChains: false
failSwapOn: false
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 100
volumePluginDir: $work/plugins
clusterDNS: [$gateway]
clusterDomain: cluster.local
resolvConf: ""
END
  kubelet --config "$work/kubelet.yaml" --kubeconfig "$KUBECONFIG" --root-dir "$work/kubelet" --cert-dir "$work/kubelet" \
    --node-ip 203.0.113.1 >"$work/kubelet.log" 2>&1 &
  within 120 kubectl wait --for condition=Ready --timeout 0 node machine
  # The controller that would remove it does not run.
  quietly kubectl patch node machine -p '{"spec": {"taints": null}}'
}

start_machine() {
  local directory
  check_confinement
  export HOME=$work TMPDIR=$work KUBECONFIG=$work/kubeconfig
  unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
  for directory in /run /var/log /var/lib; do mount -t tmpfs tmpfs $directory; done
  mount --make-rshared /
  hostname machine
  ip link set lo up
  ip link add pods type bridge
  ip link set pods up
  ip address add $gateway/24 dev pods
  ip address add $api_server/32 dev lo
  ip address add 203.0.113.1/32 dev lo

  start_control_plane
  start_dns
  start_containerd
  start_kubelet
  ok "Kubernetes runs"
}

# create_volumes NAME COUNT
create_volumes() {
  local number
  for number in $(seq "$2"); do
    mkdir -m 777 "$work/volume-$1-$number"
    jq -n --arg name "$1-$number" --arg path "$work/volume-$1-$number" '{apiVersion: "v1", kind: "PersistentVolume", metadata: {name: $name},
      spec: {capacity: {storage: "1Gi"}, accessModes: ["ReadWriteOnce"], hostPath: {path: $path}}}'
  done | quietly kubectl create -f -
}
