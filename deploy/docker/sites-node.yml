# The configuration of each node in sites.yaml. OTHER comes from there.
coordinator:
  rpc:
    remotes:
      - name: ${OTHER}
        url: http://${OTHER}:7201
        errorBehavior: warn
        owns:
          dc: ["${OTHER}"]
  writeForwarding:
    promRemoteWrite:
      targets:
        - name: ${OTHER}
          url: http://${OTHER}:7201/api/v1/write
db:
  filesystem:
    filePathPrefix: /var/lib/m3db
