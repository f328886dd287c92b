# What clusters at home usually add to values.yaml. It turns on eBPF host routing, which bypasses nftables.
routingMode: native
autoDirectNodeRoutes: true
ipv4NativeRoutingCIDR: 10.244.0.0/16
endpointRoutes: {enabled: true}
bpf: {masquerade: true, datapathMode: netkit}
bandwidthManager: {enabled: true, bbr: true}
enableIPv4BIGTCP: true
loadBalancer: {algorithm: maglev, mode: dsr}
l2announcements: {enabled: true}
socketLB: {hostNamespaceOnly: true}
cgroup:
  autoMount: {enabled: false}
  hostRoot: /sys/fs/cgroup
