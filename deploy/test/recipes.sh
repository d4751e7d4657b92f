# shellcheck shell=bash disable=SC2154
# A part of deploy/test-packages, after installed.sh: follows the manual's recipes for the service in the throw-away Debian.
# The network is the test's own, and its addresses are reserved for examples.

# blocks PAGE HEADING LANGUAGE: the code blocks in that language, from the heading to the next one.
blocks() {
  awk -v heading="$2" -v fence="\`\`\`$3" '
    /^```/ { is_code = !is_code; is_wanted = is_code && is_section && $0 == fence; next }
    !is_code && /^#/ { is_section = substr($0, index($0, " ") + 1) == heading }
    is_wanted { print; is_found = 1 }
    END { exit !is_found }' "docs/$1.md" || fail "docs/$1.md has no $3 block under $2"
}

# follow PAGE HEADING LANGUAGE: runs those blocks. Their output is in the file `followed` afterwards.
follow() {
  local commands
  commands=$(blocks "$@")
  inside bash -ec "cd /etc/m3ring; $commands" >"$work/followed" 2>&1 || fail "docs/$1.md, $2: $(cat "$work/followed")"
}

# eventually COMMAND...: repeats it until it succeeds.
eventually() {
  for _ in $(seq 120); do
    "$@" >"$work/attempt" 2>&1 && return
    sleep 0.5
  done
  fail "$*: $(cat "$work/attempt")"
}

# Removes what earlier checks have installed and stored, and installs the package.
install_afresh() {
  inside systemctl stop m3ring || true
  dpkg_inside -P m3ring
  inside sh -c "rm -rf /etc/m3ring /etc/systemd/system/m3ring.service* /usr/local/bin/m3ring $data /var/lib/private/m3ring"
  dpkg_inside -i /tmp/m3ring.deb
  serves "after a fresh installation"
}

follows_production() {
  install_afresh
  inside mkdir /backup
  blocks production "2. Configure the node" yaml >"$root/etc/m3ring/m3ring.yml"
  follow production "3. Create users" sh
  follow production "4. Restart the service" bash
  serves "with the configuration of docs/production.md"
  eventually inside sh -c 'journalctl -u m3ring | grep "a backup is made"'

  # In place of step 5, which needs a Prometheus.
  seq -f 'up{instance="web%g:9100"} 1' 12 |
    curl -sf "$api/api/v1/import/prometheus" -H "Authorization: Bearer $(cat "$root/etc/m3ring/prometheus.token")" --data-binary @- ||
    fail "the token of Prometheus cannot write"
  follow production "7. Rehearse a restore" bash
  grep -q ',"12"]}]}}' "$work/followed" || fail "the restored node lacks samples: $(cat "$work/followed")"
  [ -z "$(inside find /backup ! -user m3ring)" ] || fail "root's backup has left files that the service cannot use"
  ok "docs/production.md sets up the service, and its rehearsal restores samples"
}

# other_machine NUMBER: runs etcd and a node with the files of db1, but without systemd, in namespaces of their own.
other_machine() {
  local name=db$1 holder variables
  unshare --net --uts sleep infinity &
  holder=$!
  until [ "$(readlink /proc/$holder/ns/net)" != "$(readlink /proc/self/ns/net)" ]; do sleep 0.1; done
  ip link add "$name" master machines up type veth peer name eth0 netns $holder
  local there=(nsenter "--net=/proc/$holder/ns/net" "--uts=/proc/$holder/ns/uts")
  "${there[@]}" sh -ec "hostname $name; ip link set lo up; ip link set eth0 up; ip address add 192.0.2.$1/24 dev eth0"

  there+=(--target "$init" --mount --pid --root --wd env -i PATH=/usr/bin:/bin)
  mapfile -t variables < <(sed "/^ETCD_INITIAL_CLUSTER=/!s/db1/$name/; s|/var/lib/etcd|/tmp/etcd-$name|" "$root/etc/default/etcd")
  "${there[@]}" "${variables[@]}" etcd >"$work/etcd-$name" 2>&1 &
  "${there[@]}" m3ring -f /etc/m3ring/m3ring.yml --data-dir "/tmp/m3ring-$name" >"$work/m3ring-$name" 2>&1 &
}

follows_three_machines() {
  local commands
  hostname db1
  ip link add machines up type bridge
  ip address add 192.0.2.1/24 dev machines
  printf '127.0.0.1 localhost\n192.0.2.1 db1\n192.0.2.2 db2\n192.0.2.3 db3\n' >"$root/etc/hosts"
  install_afresh
  inside systemctl start etcd || fail "the Debian package etcd-server is missing"

  # The machines share their files here, so nothing is copied.
  inside bash -ec "$(blocks three-machines "Create the certificate" bash | grep -v scp)" || fail "no certificate is created"
  follow three-machines "Start etcd" bash
  blocks three-machines "Start the nodes" yaml >"$root/etc/m3ring/m3ring.yml"
  other_machine 2
  other_machine 3
  eventually inside bash -ec "$(blocks three-machines "Replace a machine" bash | head -n 2); etcdctl endpoint health"
  # The page has the reader wait until all services run, and types its last command until the nodes are up.
  commands=$(blocks three-machines "Start the nodes" bash)
  inside bash -ec "$(grep -v '^m3ring ' <<<"$commands")" || fail "the service does not start as a node of a cluster"
  serves "as a node of a cluster"
  inside bash -ec "$(grep '^m3ring placement' <<<"$commands")" >"$work/followed" 2>&1 || fail "placement init: $(cat "$work/followed")"
  eventually inside bash -ec "$(grep '^m3ring cluster' <<<"$commands")"
  [ "$(inside stat -c %U "$data" "/proc/$(main_process)" | sort -u)" = m3ring ] || fail "the node or its directory has another user"

  inside systemctl stop m3ring etcd
  eventually curl -sf --noproxy '*' http://192.0.2.2:7201/api/v1/import/prometheus --data-binary 'kept 44'
  inside systemctl start etcd m3ring
  eventually curl -sf "$api/ready"
  [ "$(value kept)" = 44 ] || fail "what was written while db1 was down reads $(value kept)"
  ok "docs/three-machines.md runs etcd and a node as services, and the cluster outlasts their restart"
}
