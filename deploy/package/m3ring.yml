# m3ring's configuration. `m3ring config -f /etc/m3ring/m3ring.yml` prints every key with its description, its bounds and
# its effective value. After a change: systemctl restart m3ring

# The data directory. The unit lets the node write only there; another one also needs
# ReadWritePaths= (systemctl edit m3ring).
dataDir: /var/lib/m3ring

# Only this machine can connect, until you give another address. Remote clients may then read and write, but not administer.
#coordinator:
#  listenAddress: 0.0.0.0:7201
