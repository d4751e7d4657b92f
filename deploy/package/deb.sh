# shellcheck shell=bash disable=SC2154
# A part of deploy/release: the .deb. What dpkg runs is in deploy/package/debian.

deb() {
  local root=$work/deb debian=deploy/package/debian
  mkdir -p "$root"/{DEBIAN,etc/m3ring,usr/bin,lib/systemd/system,usr/share/doc/m3ring,usr/share/man/man1,usr/share/lintian/overrides}
  cp "$work/m3ring" "$root/usr/bin/m3ring"
  cp deploy/package/m3ring.yml "$root/etc/m3ring/"
  unit /usr/bin 'User=m3ring\nGroup=m3ring' >"$root/lib/systemd/system/m3ring.service"
  cp "$debian/copyright" "$root/usr/share/doc/m3ring/"
  cp "$debian/lintian-overrides" "$root/usr/share/lintian/overrides/m3ring"
  "$work/m3ring" man | gzip -n9c >"$root/usr/share/man/man1/m3ring.1.gz"
  mkdir -p "$root"/usr/share/{bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
  "$work/m3ring" completion bash >"$root/usr/share/bash-completion/completions/m3ring"
  "$work/m3ring" completion zsh >"$root/usr/share/zsh/vendor-completions/_m3ring"
  "$work/m3ring" completion fish >"$root/usr/share/fish/vendor_completions.d/m3ring.fish"
  gzip -n9c CHANGELOG.md >"$root/usr/share/doc/m3ring/CHANGELOG.md.gz"
  sed "s/@VERSION@/$version/; s/@DATE@/$(date -R -d "@$SOURCE_DATE_EPOCH")/" "$debian/changelog" |
    gzip -n9c >"$root/usr/share/doc/m3ring/changelog.gz"
  install -m 755 "$debian"/{postinst,prerm,postrm} "$root/DEBIAN/"
  echo /etc/m3ring/m3ring.yml >"$root/DEBIAN/conffiles"
  (cd "$root" && find . -path ./DEBIAN -prune -o -type f -printf '%P\0' | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
  local kib
  kib=$(du -sk --apparent-size --exclude=DEBIAN "$root" | cut -f1)
  sed "s/@VERSION@/$version/; s/@ARCH@/$arch/; s/@KIB@/$kib/" "$debian/control" >"$root/DEBIAN/control"
  find "$root" -type d -exec chmod 755 {} +
  dpkg-deb --root-owner-group -z"$level" --build "$root" "$out/m3ring_${version}_$arch.deb" >/dev/null
}
