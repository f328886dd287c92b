// Package dualstack_test tests clusters with both IPv4 and IPv6.
package dualstack_test
