# The configuration of each node in sites.yaml. SITE and OTHER come from there.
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
          selector: '{dc="${SITE}"}'
db:
  filesystem:
    filePathPrefix: /var/lib/m3db
