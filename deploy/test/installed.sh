# shellcheck shell=bash disable=SC2154
# A part of deploy/test-packages, inside its namespaces: the .deb in a throw-away Debian, which a systemd of its own runs.

data=/var/lib/m3ring
api=http://127.0.0.1:7201

# What the throw-away Debian sees of this machine: an overlay over its files, and devices that hold nothing.
debian() {
  local device
  root=$work/root
  mkdir "$root" "$work/upper" "$work/overlay"
  ip link set lo up
  mount -t overlay overlay -o "lowerdir=${DEBIAN:-/},upperdir=$work/upper,workdir=$work/overlay" "$root"
  mount -t tmpfs tmpfs "$root/run"
  mount -t tmpfs tmpfs "$root/tmp"
  mount -t tmpfs -o mode=755 tmpfs "$root/dev"
  for device in null zero full random urandom tty; do
    touch "$root/dev/$device"
    mount --bind "/dev/$device" "$root/dev/$device"
  done
  mkdir "$root/dev/pts" "$root/dev/shm"
  mount -t devpts -o newinstance,ptmxmode=0666 devpts "$root/dev/pts"
  ln -s pts/ptmx "$root/dev/ptmx"
  ln -s /proc/self/fd "$root/dev/fd"
  # Hides this machine's own installations, and starts none of its services.
  chroot "$root" userdel m3ring 2>/dev/null || true
  rm -rf "${root:?}$data" "$root/etc/m3ring" "$root"/{etc,lib}/systemd/system/*.wants "$root/etc/fstab" "$root/usr/sbin/policy-rc.d" \
    "$root/var/lib/man-db/auto-update"
  printf '[Unit]\nWants=systemd-journald.service\n' >"$root/etc/systemd/system/test.target"
  boot
}

# Starts systemd as the first process of its own namespaces. Kernel settings are read-only to it.
boot() {
  local unprivileged=-sys_module,-sys_time,-sys_rawio,-sys_boot
  # shellcheck disable=SC2016
  unshare --mount --pid --cgroup --fork --kill-child sh -ec '
    cd "$1"
    mount -t proc proc proc
    mount --bind proc/sys proc/sys
    mount -o remount,bind,ro proc/sys
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    mkdir tmp/outside
    pivot_root . tmp/outside
    umount -l tmp/outside
    exec env -i container=test PATH=/usr/sbin:/usr/bin:/sbin:/bin \
      setpriv --bounding-set="$2" /lib/systemd/systemd --system --unit=test.target --log-target=journal --show-status=no
    ' sh "$root" "$unprivileged" >"$work/boot" 2>&1 &
  local first=$!
  for _ in $(seq 300); do
    init=$(pgrep -P "$first" systemd || true)
    [ -n "$init" ] && inside systemctl is-active --quiet systemd-journald.service 2>/dev/null && return
    sleep 0.1
  done
  fail "systemd does not start: $(cat "$work/boot")"
}

inside() { nsenter --target "$init" --mount --pid --cgroup --root --wd env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C "$@"; }

# The output is in the file `dpkg` afterwards.
dpkg_inside() {
  inside DEBIAN_FRONTEND=noninteractive dpkg --force-unsafe-io "$@" >"$work/dpkg" 2>&1 ||
    fail "dpkg $*: $(cat "$work/dpkg")"
}

# The service's main PID.
main_process() { inside systemctl show --property MainPID --value m3ring; }

serves() {
  for _ in $(seq 300); do
    curl -sf -o /dev/null "$api/health" && return
    sleep 0.1
  done
  inside systemctl --no-pager status m3ring >&2 || true
  inside journalctl --no-pager -u m3ring | tail -20 >&2
  fail "the service does not serve $1"
}

write() {
  curl -sf "$api/api/v1/json/write" -d "{\"tags\":{\"__name__\":\"kept\"},\"timestamp\":\"$(date +%s)\",\"value\":$1}" ||
    fail "a sample is rejected"
}

value() { curl -s "$api/api/v1/query" -d "query=last_over_time($1[1h])" | jq -r '.data.result[0].value[1]'; }

installs() {
  # The version before: the same files under a lower number.
  dpkg-deb -R "$deb" "$work/before"
  sed -i 's/^Version: .*/&~before/' "$work/before/DEBIAN/control"
  dpkg-deb --root-owner-group -Zgzip -z1 -b "$work/before" "$root/tmp/before.deb" >/dev/null
  cp "$deb" "$root/tmp/m3ring.deb"

  dpkg_inside -i /tmp/before.deb
  serves "after the installation"
  [ "$(inside stat -c '%U:%G %a' $data)" = "m3ring:m3ring 700" ] || fail "the data directory: $(inside ls -ld $data)"
  [[ $(inside getent passwd m3ring) == *":$data:/usr/sbin/nologin" ]] || fail "the user: $(inside getent passwd m3ring)"
  [ "$(inside stat -c %U "/proc/$(main_process)")" = m3ring ] || fail "the node runs as another user"
  inside systemctl is-enabled --quiet m3ring || fail "the service is not enabled"
  inside SYSTEMD_LOG_LEVEL=warning systemd-analyze --man=no verify m3ring.service >"$work/verify" 2>&1 || fail "the unit: $(cat "$work/verify")"
  ! grep m3ring "$work/verify" || fail "the unit has warnings"
  write 42
  [ "$(value kept)" = 42 ] || fail "what was written reads $(value kept)"
  inside m3ring health -f /etc/m3ring/m3ring.yml >/dev/null || fail "m3ring health"
  [ "$(curl -s http://127.0.0.1:7203/metrics | sed -n 's/^m3ring_io_driver{driver="\([a-z_]*\)".*/\1/p')" = \
    "$(driver_outside)" ] || fail "the unit keeps the node from io_uring"
  ok "installed: the service runs as its user, stores a sample and returns it"
}

# Which driver the node has without the unit's restrictions.
driver_outside() {
  "$program" --data-dir "$work/outside" --http.listen 127.0.0.1:7301 --metrics.listen 127.0.0.1:7303 >/dev/null 2>&1 &
  local node=$!
  for _ in $(seq 300); do curl -sf -o /dev/null http://127.0.0.1:7301/health && break; sleep 0.1; done
  curl -s http://127.0.0.1:7303/metrics | sed -n 's/^m3ring_io_driver{driver="\([a-z_]*\)".*/\1/p'
  kill "$node"
  wait "$node" || true
}

restarts_on_upgrade() {
  local before
  before=$(main_process)
  # The administrator's configuration survives, and one that the new version rejects leaves the old one running.
  inside sh -c 'echo "no_such_key: 1" >>/etc/m3ring/m3ring.yml'
  dpkg_inside -i /tmp/m3ring.deb
  grep -q "m3ring is not restarted" "$work/dpkg" || fail "the upgrade does not say that it restarts nothing"
  grep -q no_such_key "$work/dpkg" || fail "the upgrade does not say what is wrong: $(cat "$work/dpkg")"
  [ "$(main_process)" = "$before" ] || fail "the node was restarted with a configuration that it rejects"
  inside sed -i 's/^no_such_key.*/# ours/' /etc/m3ring/m3ring.yml
  dpkg_inside -i /tmp/m3ring.deb
  serves "after the upgrade"
  [ "$(main_process)" != "$before" ] || fail "the upgrade does not restart the node"
  grep -q '^# ours' "$root/etc/m3ring/m3ring.yml" || fail "the upgrade replaced the configuration"
  [ "$(value kept)" = 42 ] || fail "after the upgrade, what was written reads $(value kept)"
  ok "an upgrade restarts the node, keeps configuration and data, and leaves the old one if the new one would not start"
}

# The drop-in of the manual's recipe for replacing a Prometheus gives the node a second file.
checks_the_files_of_a_drop_in() {
  local before drop_ins=$root/etc/systemd/system/m3ring.service.d
  local files="-f /etc/m3ring/second.yml -f /etc/m3ring/m3ring.yml"
  before=$(main_process)
  mkdir "$drop_ins"
  printf '[Service]\nExecStartPre=\nExecStartPre=/usr/bin/m3ring --check-start %s\nExecStart=\nExecStart=/usr/bin/m3ring %s\n' \
    "$files" "$files" >"$drop_ins/second.conf"
  echo "no_such_key: 1" >"$root/etc/m3ring/second.yml"

  dpkg_inside -i /tmp/m3ring.deb
  grep -q 'second.yml.*no_such_key' "$work/dpkg" || fail "the upgrade does not check the file of a drop-in: $(cat "$work/dpkg")"
  [ "$(main_process)" = "$before" ] || fail "the node was stopped although the file of its drop-in is invalid"

  rm -r "$drop_ins" "$root/etc/m3ring/second.yml"
  inside systemctl daemon-reload
  ok "an upgrade checks the files that a drop-in gives to the node"
}

# The node starts with a job whose files are broken, and with variables that only its unit has.
restarts_with_tolerated_mistakes() {
  local before drop_ins=$root/etc/systemd/system/m3ring.service.d config=$root/etc/m3ring/m3ring.yml
  before=$(main_process)
  cp "$config" "$work/m3ring.yml"
  mkdir "$drop_ins"
  printf '[Service]\nEnvironment="CONNECTIONS=500" "NOTE=two words"\nEnvironmentFile=/etc/m3ring/variables\n' >"$drop_ins/variables.conf"
  echo EXEMPLARS=1000 >"$root/etc/m3ring/variables"
  : >"$root/etc/m3ring/targets.json"
  cat >>"$config" <<'END'
http: {connectionsMax: "${CONNECTIONS}"}
limits: {exemplarsMax: "${EXEMPLARS}"}
scrape_configs: [{job_name: a, authorization: {credentials_file: token}, file_sd_configs: [{files: [targets.json]}]}]
END

  dpkg_inside -i /tmp/m3ring.deb
  serves "with a job whose files are broken"
  [ "$(main_process)" != "$before" ] || fail "the upgrade does not restart a node that would start: $(cat "$work/dpkg")"
  grep -q 'warning: job "a".*targets.json' "$work/dpkg" || fail "the upgrade does not warn of the job: $(cat "$work/dpkg")"

  cp "$work/m3ring.yml" "$config"
  rm -r "$drop_ins" "$root"/etc/m3ring/{variables,targets.json}
  inside systemctl daemon-reload
  ok "neither the unit nor an upgrade is stopped by mistakes that the node tolerates"
}

# same_responses FILE WHEN: repeats the recorded requests and compares the responses, ignoring the order of series, labels and names.
same_responses() {
  local count=0 path status topic
  while IFS=$'\t' read -r path topic; do
    status=$(curl -s -g -o "$work/response" -w '%{http_code}' ${topic:+-H "topic-name: $topic"} "$api$path")
    jq -en --argjson at "$count" --argjson status "$status" --slurpfile old "$1" --slurpfile now "$work/response" '
      def inner(key): if type == "object" and has(key) then .[key] else . end;
      def sorted: if type == "array" then map(sorted) | if any(type == "array") then . else sort end
        elif type == "object" then map_values(sorted) else . end;
      $old[0].asked[$at][1] as [$status_old, $body]
      | $status == $status_old and ($now[0] | inner("data") | inner("result") | sorted) == ($body | sorted)' \
      >/dev/null || fail "$2, $path has a different response: $status $(head -c 300 "$work/response")"
    count=$((count + 1))
  done < <(jq -r '.asked[] | [.[0], (.[1][1] | if type == "object" then .topic.name? // "" else "" end)] | @tsv' "$1")
  [ "$count" -gt 0 ] || fail "$1 has no requests"
  ok "$2, $count requests get the recorded responses"
}

# Each earlier version's data are in place and in use when the package is installed once more.
upgrades_over_stored_data() {
  local stored before
  for stored in tests/stored/*/; do
    inside systemctl stop m3ring
    inside sh -c "rm -rf $data/*"
    tar -I zstd --strip-components=1 --no-same-owner -xf "$stored/data.tar.zst" -C "$root$data"
    inside chown -R m3ring:m3ring $data
    inside systemctl start m3ring
    serves "on the data of $(basename "$stored")"
    dpkg_inside -i /tmp/m3ring.deb
    serves "on the data of $(basename "$stored"), after the upgrade"
    same_responses "$stored/answers.json" "upgraded over the data of $(basename "$stored")"
  done

  # A directory of those versions lacks this file.
  inside mv $data/.safe-defaults /tmp
  before=$(main_process)
  dpkg_inside -i /tmp/m3ring.deb
  grep -q -e '--http.listen 0.0.0.0:7201' "$work/dpkg" || fail "the upgrade does not ask for an address: $(cat "$work/dpkg")"
  [ "$(main_process)" = "$before" ] || fail "the upgrade has cut off the senders on other machines"
  inside mv /tmp/.safe-defaults $data
}

# contents: a checksum of the data directory's names, owners and bytes.
contents() { inside tar --sort=name --numeric-owner -C $data -c . | sha256sum; }

removes_and_keeps() {
  local before
  write 43
  dpkg_inside -r m3ring
  [ "$(inside systemctl is-active m3ring)" != active ] || fail "the removed node still runs"
  [ ! -e "$root/usr/bin/m3ring" ] || fail "the program is still there"
  [ -f "$root/etc/m3ring/m3ring.yml" ] || fail "remove took the configuration"
  before=$(contents)
  dpkg_inside -P m3ring
  grep -q "data are still in $data" "$work/dpkg" || fail "purge does not say that data are left"
  [ "$(contents)" = "$before" ] || fail "purge changed the data"
  [ ! -e "$root/etc/m3ring/m3ring.yml" ] || fail "purge left the configuration"
  dpkg_inside -i /tmp/m3ring.deb
  serves "after a new installation"
  [ "$(value kept)" = 43 ] || fail "after a new installation, what was written reads $(value kept)"
  ok "remove and purge keep the data, and a new installation finds them"
}

# Runs the commands in the archive's INSTALL file.
installs_by_hand() {
  local archive
  dpkg_inside -P m3ring
  archive=$(find "$work/first" -name '*.tar.gz' ! -name '*-image.tar.gz')
  mkdir "$root/tmp/unpacked"
  tar -xzf "$archive" --strip-components=1 --no-same-owner -C "$root/tmp/unpacked"
  inside sh -ec "cd /tmp/unpacked; $(sed -n '/as root:/,$s/^  //p' "$root/tmp/unpacked/INSTALL")" >"$work/hand" 2>&1 ||
    fail "INSTALL: $(cat "$work/hand")"
  serves "after what INSTALL says"
  [ "$(value kept)" = 43 ] || fail "the program that INSTALL installs does not find the data"
  ok "the archive installs as its file INSTALL says"
}
