# The image's configuration, at the same path as in M3's image. Mount another file over
# /etc/m3dbnode/m3dbnode.yml to change it; `m3ring config` prints every key with its default.
coordinator:
  listenAddress: 0.0.0.0:7201
db:
  filesystem:
    filePathPrefix: /var/lib/m3db
