package lab

const podRange6 = "fd77:1::/56"

// DualStackFlags are the flags of "troupe up" that add IPv6 ranges to the default IPv4 ranges.
var DualStackFlags = []string{"--pod-cidr", "10.244.0.0/16," + podRange6, "--service-cidr", "10.96.0.0/16,fd77:2::/112"}
