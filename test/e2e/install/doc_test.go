//go:build integration

// Package install_test tests the Debian package on a host with systemd.
package install_test
