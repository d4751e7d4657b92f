# shellcheck shell=bash disable=SC2154
# A part of deploy/release: the image, for `docker load` and as an OCI layout. It needs no daemon. User, volume, command
# and health check are read from the Dockerfile's last stage.

# last_stage: prints that stage, one instruction per line.
last_stage() { sed -n '/^FROM scratch/,$p' Dockerfile | sed '/^#/d' | sed -e ':a' -e '/\\$/{N;s/\\\n *//;ta' -e '}'; }

# word INSTRUCTION: prints the instruction's arguments.
word() { last_stage | sed -n "s/^$1 //p"; }

# blob FILE: moves the file to its content-addressed path, and prints its digest.
blob() {
  local digest
  digest=$(sha256sum "$1" | cut -d' ' -f1)
  mv "$1" "$layout/blobs/sha256/$digest"
  echo "$digest"
}

# layer: the image's files. Only the data directory belongs to the user.
layer() {
  local root=$work/rootfs
  mkdir -p "$root"/{etc/m3dbnode,var/lib/m3db}
  cp "$work/m3ring" "$root/m3ring"
  cp deploy/docker/m3ring.yml "$root/etc/m3dbnode/m3dbnode.yml"
  "$root/m3ring" grant >/dev/null 2>&1 ||
    echo "note: without root the image's program cannot take over an empty bind mount (m3ring grant)" >&2
  pack --xattrs --xattrs-include=security.capability --no-recursion -C "$root" -cf "$work/layer.tar" \
    etc etc/m3dbnode etc/m3dbnode/m3dbnode.yml m3ring var var/lib
  pack --owner="$user" --group="$user" -C "$root" -rf "$work/layer.tar" var/lib/m3db
}

config() {
  jq -nS --arg arch "$arch" --arg created "$created" --arg diff "$1" --arg user "$(word USER)" --arg dir "$(word WORKDIR)" \
    --arg volume "$(word VOLUME)" --arg ports "$(word EXPOSE)" --arg signal "$(word STOPSIGNAL)" \
    --arg labels "$(word LABEL)" --arg health "$(word HEALTHCHECK)" --arg version "$version" --arg env "$(word ENV)" \
    --argjson entrypoint "$(word ENTRYPOINT)" --argjson cmd "$(word CMD)" '
    def seconds(name): $health | capture("--" + name + "=(?<n>[0-9]+)s").n | tonumber * 1000000000;
    {architecture: $arch, os: "linux", created: $created,
     config: {
       User: $user, WorkingDir: $dir, StopSignal: $signal, Entrypoint: $entrypoint, Cmd: $cmd,
       Env: ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", $env],
       Volumes: {($volume): {}},
       ExposedPorts: ($ports | split(" ") | map({(. + "/tcp"): {}}) | add),
       Labels: ([$labels | scan("([^ =]+)=\"([^\"]*)\"") | {(.[0]): .[1]}] | add
         + {"org.opencontainers.image.version": $version}),
       Healthcheck: {
         Test: (["CMD"] + ($health | capture("CMD (?<test>.*)").test | fromjson)),
         Interval: seconds("interval"), Timeout: seconds("timeout"), StartPeriod: seconds("start-period"),
         Retries: ($health | capture("--retries=(?<n>[0-9]+)").n | tonumber)}},
     rootfs: {type: "layers", diff_ids: ["sha256:" + $diff]},
     history: [{created: $created, created_by: "deploy/release"}]}'
}

image() {
  local layout=$work/image user created layer config manifest tag=m3ring:$version
  user=$(word USER)
  created=$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y-%m-%dT%H:%M:%SZ)
  mkdir -p "$layout/blobs/sha256"
  layer
  layer=$(blob "$work/layer.tar")
  config "$layer" >"$work/config.json"
  config=$(blob "$work/config.json")
  # described TYPE DIGEST: prints a blob's OCI descriptor.
  described() {
    jq -n --arg type "application/vnd.oci.image.$1" --arg digest "$2" \
      --argjson size "$(stat -c %s "$layout/blobs/sha256/$2")" '{mediaType: $type, digest: ("sha256:" + $digest), size: $size}'
  }
  jq -n --argjson config "$(described config.v1+json "$config")" --argjson layer "$(described layer.v1.tar "$layer")" \
    '{schemaVersion: 2, mediaType: "application/vnd.oci.image.manifest.v1+json", config: $config, layers: [$layer]}' \
    >"$work/manifest.json"
  manifest=$(blob "$work/manifest.json")
  jq -n --argjson manifest "$(described manifest.v1+json "$manifest")" --arg tag "$tag" --arg version "$version" \
    '{schemaVersion: 2, mediaType: "application/vnd.oci.image.index.v1+json", manifests: [$manifest + {annotations: {
      "io.containerd.image.name": ("docker.io/library/" + $tag), "org.opencontainers.image.ref.name": $version}}]}' \
    >"$layout/index.json"
  echo '{"imageLayoutVersion":"1.0.0"}' >"$layout/oci-layout"
  jq -n --arg config "$config" --arg layer "$layer" --arg tag "$tag" \
    '[{Config: ("blobs/sha256/" + $config), RepoTags: [$tag], Layers: ["blobs/sha256/" + $layer]}]' \
    >"$layout/manifest.json"
  pack -C "$layout" -c blobs index.json manifest.json oci-layout | gzip -n"$level" >"$out/$name-image.tar.gz"
}
