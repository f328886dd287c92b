package main

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
)

// The test server cannot remove nodes, so the command fails after its warning.
func TestLeaveWarnsOfABackupRepositoryOnTheNode(t *testing.T) {
	t.Parallel()
	s := apiservertest.Start(t, containers(t))
	troupe(t, s.Socket, "", "create", "namespace", "kube-system").has(t, "created")
	for name, location := range map[string]string{"troupe-backup-near": "n1:/backups", "troupe-backup-far": "n2:/backups", "unrelated": "n1:/files"} {
		troupe(t, s.Socket, "", "create", "secret", "generic", name, "-n", "kube-system", "--from-literal=key=k", "--from-literal=location="+location).has(t, "created")
	}
	r := troupe(t, s.Socket, "", "leave", "n1")
	r.failed(t, 1, "n1:/backups", "troupe volume repository near NODE:/DIRECTORY")
	if strings.Count(r.err, "Warning:") != 1 || r.out != "" {
		t.Errorf("want one warning, on stderr: %+v", r)
	}
}
