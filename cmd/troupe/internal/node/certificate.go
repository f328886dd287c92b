//go:build linux

package node

import (
	"fmt"
	"path/filepath"
	"time"

	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// caExpiredAt returns when the node's CA expired. It returns the zero time if the CA is valid or unreadable.
func caExpiredAt(dirs agentdirs.Dirs, now time.Time) time.Time {
	dir := "api" // of a single node
	if dirs.IsMember() {
		dir = "pki"
	}
	all, err := cert.CertsFromFile(filepath.Join(dirs.Data, dir, "ca.crt"))
	if err != nil || !now.After(all[0].NotAfter) {
		return time.Time{}
	}
	return all[0].NotAfter
}

// certificateProblem explains why the other nodes reject a member's expired certificate. It returns "" if the
// certificate is valid or unreadable.
func certificateProblem(dirs agentdirs.Dirs, now time.Time) string {
	expired := func(file string) (at string) {
		all, err := cert.CertsFromFile(filepath.Join(dirs.Data, "pki", file))
		if err != nil || !now.After(all[0].NotAfter) {
			return ""
		}
		return all[0].NotAfter.UTC().Format(time.RFC3339)
	}
	at := expired("machine.crt")
	if at == "" {
		return ""
	}
	problem := fmt.Sprintf("its certificate expired at %s and has not been renewed: check that a server is reachable and that the clocks agree", at)
	if expired("ca.crt") != "" {
		problem += `; its CA has expired too, which "troupe ca renew" on every server repairs`
	}
	return problem + `; if its Node was deleted or it has missed a CA rotation, run "troupe down" and then "troupe up --detach --join TOKEN" with a new token, which keeps its volumes`
}
