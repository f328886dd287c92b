// Package announce tests how hosts hold and announce floating addresses by ARP and NDP, on real kernels
// and without agents.
package announce
